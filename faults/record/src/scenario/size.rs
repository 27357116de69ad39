//! The table `[size]` of a scenario file.

use super::action::SLOWDOWN;
use super::{InvalidSetting, Number, invalid_setting, set};
use crate::{Config, ObjectKind};
use serde::Deserialize;
use std::ops::RangeInclusive;
use toml::Spanned;

/// The API accepts 1 MiB of data.
const OBJECT_BYTES: RangeInclusive<u32> = 1..=1_000_000;
const MAX_OBJECTS: u32 = 100_000;
/// Data of all objects. Each simulated server holds several copies of it in memory.
const MAX_MEGABYTES: u64 = 500;
/// The built-in objects must fit.
const QUOTA_MEGABYTES: RangeInclusive<u32> = 2..=8_192;
/// The smallest default quota must fit.
const MEMORY_MEGABYTES: RangeInclusive<u32> = 192..=65_536;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Table {
    objects: Number,
    object_kind: Option<ObjectKind>,
    object_bytes: Number,
    quota_megabytes: Number,
    memory_megabytes: Number,
    cpu_slowdown: Number,
}

pub(super) fn apply(table: &Spanned<Table>, config: &mut Config) -> Result<(), InvalidSetting> {
    let Some(size) = config.cluster.as_mut().map(|cluster| &mut cluster.size) else {
        let text = "`[size]` needs an orchestrator, but `base` has none; use a base that has one";
        return Err(invalid_setting(table, text.to_owned()));
    };
    let Table { objects, object_kind, object_bytes, quota_megabytes, memory_megabytes, cpu_slowdown } = table.get_ref();
    if object_kind.is_some() && objects.is_none() {
        return Err(invalid_setting(table, "`object_kind` needs a number of `objects`".to_owned()));
    }
    size.object_kind = object_kind.unwrap_or(size.object_kind);
    set("object_bytes", object_bytes, OBJECT_BYTES, |n| size.object_bytes = n)?;
    set("objects", objects, 1..=MAX_OBJECTS, |n| size.objects = n)?;
    set("quota_megabytes", quota_megabytes, QUOTA_MEGABYTES, |n| size.quota_megabytes = Some(n))?;
    set("memory_megabytes", memory_megabytes, MEMORY_MEGABYTES, |n| size.memory_megabytes = Some(n))?;
    let megabytes = u64::from(size.objects) * u64::from(size.object_bytes) / 1_000_000;
    if megabytes > MAX_MEGABYTES {
        let text = format!("`objects` times `object_bytes` is {megabytes} MB; allowed: up to {MAX_MEGABYTES} MB");
        return Err(invalid_setting(table, text));
    }
    set("cpu_slowdown", cpu_slowdown, SLOWDOWN, |n| size.cpu_slowdown = n)
}
