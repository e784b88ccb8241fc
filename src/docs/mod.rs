//! The manual: how to use and operate Ringdove, what it promises, and how it works.
//!
//! Read the pages in the repository, where the README links them. The copies here lack the charts,
//! and their links to sections of other pages do not work. The commands on the pages are run by
//! `tests/docs`, and the tables of flags, variables, configuration keys and metrics are checked
//! against the binary.
//!
//! # Start
//!
//! - [Getting started](crate::docs::getting_started)
//! - [Coming from Redis](crate::docs::from_redis)
//! - [The console](crate::docs::console)
//!
//! # Concepts
//!
//! - [Guarantees](crate::docs::guarantees)
//! - [Consistency levels](crate::docs::consistency)
//! - [JSON documents](crate::docs::documents)
//! - [Conflicts](crate::docs::conflicts)
//! - [A shopping cart](crate::docs::cart)
//! - [History](crate::docs::history)
//! - [Data types](crate::docs::data_types)
//! - [Values that expire](crate::docs::expiry)
//! - [Conditional writes](crate::docs::conditions)
//! - [Transactions and lists](crate::docs::transactions)
//! - [Leases](crate::docs::leases)
//! - [Watches](crate::docs::watches)
//!
//! # Clients
//!
//! - [Redis clients](crate::docs::redis)
//! - [Scripts](crate::docs::scripts)
//! - [HTTP](crate::docs::http)
//! - [The command line](crate::docs::command_line)
//! - [The Rust client](crate::client)
//!
//! # Operations
//!
//! - [Operating](crate::docs::operating)
//! - [Seeds](crate::docs::seeds)
//! - [Backup and restore](crate::docs::backup)
//! - [Monitoring](crate::docs::monitoring)
//! - [Members](crate::docs::members)
//! - [Several sites](crate::docs::sites)
//! - [Security](crate::docs::security)
//!
//! # Reference
//!
//! - [Settings](crate::docs::settings)
//! - [Limits](crate::docs::limits)
//! - [Performance](crate::docs::performance)
//!
//! # Internals
//!
//! - [Architecture](crate::docs::architecture)
//! - [Formats](crate::docs::formats)
//! - [Simulator](crate::docs::simulator)
//! - [Failure detection](crate::docs::failure_detection)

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
    // Start
    getting_started: "getting-started.md",
    from_redis: "from-redis.md",
    console: "console.md",
    // Concepts
    guarantees: "guarantees.md",
    consistency: "consistency.md",
    documents: "documents.md",
    conflicts: "conflicts.md",
    cart: "cart.md",
    history: "history.md",
    data_types: "data-types.md",
    expiry: "expiry.md",
    conditions: "conditions.md",
    transactions: "transactions.md",
    leases: "leases.md",
    watches: "watches.md",
    // Clients
    redis: "redis.md",
    scripts: "scripts.md",
    http: "http.md",
    command_line: "command-line.md",
    // Operations
    operating: "operating.md",
    seeds: "seeds.md",
    backup: "backup.md",
    monitoring: "monitoring.md",
    members: "members.md",
    sites: "sites.md",
    security: "security.md",
    // Reference
    settings: "settings.md",
    limits: "limits.md",
    performance: "performance.md",
    // Internals
    architecture: "architecture.md",
    formats: "formats.md",
    simulator: "simulator.md",
    failure_detection: "failure-detection.md",
}
