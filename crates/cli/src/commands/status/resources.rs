//! The broker's CPU time, memory and disk space, as text.

use crate::table::span;
use enroute_client::{MemoryUsage, Resources};

/// Returns a label and a value for each resource that the broker has measured.
///
/// With an earlier sample and the seconds since then, the CPU time is shown as a share of one core.
pub(crate) fn resource_usage(now: &Resources, earlier: Option<(&Resources, f64)>) -> Vec<(&'static str, String)> {
    let cpu = now.cpu_time_us.map(|time| match earlier {
        Some((Resources { cpu_time_us: Some(before), .. }, seconds)) => {
            format!("{:.0} %", time.saturating_sub(*before) as f64 / 1e4 / seconds)
        }
        _ => format!("{:.1} s in {} of uptime", time as f64 / 1e6, span(now.uptime_seconds)),
    });
    let disk = now.disk.map(|disk| {
        format!("log {}, {} of {} free", size(disk.log_bytes), size(disk.available_bytes), size(disk.size_bytes))
    });
    let values = [("CPU", cpu), ("memory", now.memory_bytes.map(|bytes| memory(bytes, now.memory))), ("disk", disk)];
    values.into_iter().filter_map(|(label, value)| Some((label, value?))).collect()
}

/// Describes the memory that counts towards the limit, the limit, and the owners that hold at least 1 MiB, beginning
/// with the largest.
fn memory(resident: u64, usage: Option<MemoryUsage>) -> String {
    let usage = usage.unwrap_or_default();
    let limit = usage.limit_bytes.map(|limit| format!(" of {}", size(limit))).unwrap_or_default();
    let mut owners: Vec<_> = usage.owners().filter(|(_, bytes)| *bytes >= 1 << 20).collect();
    owners.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    let owners = owners.iter().map(|(owner, bytes)| format!(", {} {}", owner.replace('_', " "), size(*bytes)));
    format!("{}{limit}{}", size(usage.own_bytes.unwrap_or(resident)), owners.collect::<String>())
}

/// Formats a number of bytes in a binary unit: 1.5 GiB.
fn size(bytes: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, bits)| bytes >> bits > 0) {
        Some((unit, bits)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << bits) as f64),
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_client::DiskUsage;

    #[test]
    fn a_limit_that_leaves_out_the_code_is_compared_with_the_own_memory() {
        let mut usage = MemoryUsage::default();
        (usage.limit_bytes, usage.own_bytes) = (Some(32 << 20), Some(7 << 20));
        assert_eq!(memory(36 << 20, Some(usage)), "7.0 MiB of 32.0 MiB");
    }

    #[test]
    fn only_measured_resources_are_shown() {
        let (mut before, mut now, mut disk) = (Resources::default(), Resources::default(), DiskUsage::default());
        assert_eq!(resource_usage(&now, None), []);

        (disk.log_bytes, disk.available_bytes, disk.size_bytes) = (1023, 3 << 29, 1 << 40);
        (now.cpu_time_us, now.uptime_seconds, now.disk) = (Some(4_500_000), 600, Some(disk));
        let disk = ("disk", "log 1023 B, 1.5 GiB of 1.0 TiB free".to_owned());
        assert_eq!(resource_usage(&now, None), [("CPU", "4.5 s in 10 min of uptime".to_owned()), disk]);

        before.cpu_time_us = Some(1_500_000);
        assert_eq!(resource_usage(&now, Some((&before, 2.0)))[0].1, "150 %");
    }
}
