//! Programs that were written against a release still compile.

mod methods;
mod paths;
mod shapes;
