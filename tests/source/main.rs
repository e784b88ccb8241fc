//! Rules for the source itself: which part may use which, how requests are classified, and the links.

mod layers;
mod links;
mod requests;
