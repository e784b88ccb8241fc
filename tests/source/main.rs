//! Rules for the source itself: which part may use which, and the words that people read.

mod failure_text;
mod layers;
mod links;
mod released;
mod requests;
mod words;
