//! The pages: how to use and operate Ringdove, what it promises, and how it works.
//!
//! The same files are linked from the README. Every command on them is run by a test
//! (`tests/docs`), and every table of flags, variables and configuration keys is held against the
//! binary.

#[cfg(all(test, feature = "cli"))]
mod tables;

/// A page. Its links lead to files where the text is read as a file, and into this documentation
/// here: `links.md` comes first, and the first definition of a link counts.
#[cfg(doc)]
macro_rules! pages {
    ($($name:ident: $file:literal,)*) => {
        $(
            #[doc = include_str!("links.md")]
            #[doc = include_str!($file)]
            pub mod $name {}
        )*
    };
}

// Read for the documentation alone, so that an edit of a page rebuilds nothing else.
#[cfg(doc)]
pages! {
    getting_started: "getting-started.md",
    consistency: "consistency.md",
    conditions: "conditions.md",
    leases: "leases.md",
    conflicts: "conflicts.md",
    console: "console.md",
    data_types: "data-types.md",
    expiry: "expiry.md",
    watches: "watches.md",
    http: "http.md",
    redis: "redis.md",
    scripts: "scripts.md",
    operating: "operating.md",
    security: "security.md",
    members: "members.md",
    sites: "sites.md",
    settings: "settings.md",
    limits: "limits.md",
    formats: "formats.md",
    performance: "performance.md",
    failure_detection: "failure-detection.md",
    simulator: "simulator.md",
    architecture: "architecture.md",
}
