//! What several commands share when they send requests: reading, writing and listing keys, and
//! wording the outcome.

pub(super) mod each_key;
pub(super) mod history_room;
pub(super) mod key_pages;
pub(super) mod leases;
pub(super) mod past;
pub(super) mod reads;
pub(super) mod redis_settings;
pub(super) mod retries;
pub(super) mod serial;
pub(super) mod writes;
