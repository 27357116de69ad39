//! Parser of `/proc/PID/stat`: see proc_pid_stat(5).

/// Returns the start time in ticks since boot, or `None` if the process is a zombie.
pub(super) fn started(stat: &str) -> Option<u64> {
    // The name is in parentheses and may itself contain anything, including parentheses.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let state = fields.next()?;
    if matches!(state, "Z" | "X" | "x") {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::started;

    #[test]
    fn the_start_time_is_parsed_after_any_name() {
        let rest = "1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 4711 20";
        assert_eq!(started(&format!("42 (a) S (b) S {rest}")), Some(4711));
        assert_eq!(started(&format!("42 (a) Z {rest}")), None);
        assert_eq!(started(""), None);
    }
}
