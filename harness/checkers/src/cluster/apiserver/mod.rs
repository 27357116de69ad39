//! Checks the guarantees of the API server.

pub(crate) mod c2_acknowledged_writes;
pub(crate) mod c31_finalizers_hold;
pub(crate) mod c46_rights;
pub(crate) mod c47_quotas;
pub(crate) mod c52_tokens;
pub(crate) mod c57_owners_of_fields;
pub(crate) mod c58_conversions;
pub(crate) mod c59_admitted_objects;
pub(crate) mod c60_definitions;
pub(crate) mod c61_pages;
pub(crate) mod c72_changes_of_objects;
pub(crate) mod c73_answers_to_writes;
pub(crate) mod c74_reads_and_watches;
pub(crate) mod c75_conditional_writes;
pub(crate) mod c77_admission_rules;
pub(crate) mod c80_encrypted_secrets;
pub(crate) mod c81_valid_writes;
