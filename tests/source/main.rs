//! Rules for the source itself: which part may use which, the released paths, and the links.

mod layers;
mod links;
mod released;
mod requests;
