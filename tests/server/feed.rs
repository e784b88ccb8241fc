//! Watches and the feed of changes, as requests of the binary protocol.
