//! Programs that were written against a release still compile.

mod paths;
mod shapes;
