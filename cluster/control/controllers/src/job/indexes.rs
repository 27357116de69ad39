//! Sets of indexes in the form that the API has for them: `1,3-5`.

use crate::fields::size;
use std::fmt;
use std::ops::Range;

/// Ascending ranges with gaps between them. A Job can have billions of indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Indexes(Vec<Range<i32>>);

impl Indexes {
    /// Parses the indexes below `end`. Skips malformed parts, as upstream does.
    pub(super) fn parse(text: Option<&str>, end: i32) -> Self {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            Some(first.parse().ok()?..last.parse::<i32>().ok()?.saturating_add(1).min(end))
        };
        let mut indexes = Self::default();
        text.unwrap_or_default()
            .split(',')
            .filter_map(range)
            .filter(|it| !it.is_empty())
            .for_each(|it| indexes.add(it));
        indexes
    }

    pub(super) fn insert(&mut self, index: i32) {
        self.add(index..index + 1);
    }

    fn add(&mut self, new: Range<i32>) {
        let touched = self.0.partition_point(|it| it.end < new.start)..self.0.partition_point(|it| it.start <= new.end);
        let merged = self.0[touched.clone()].iter().fold(new, |all, it| all.start.min(it.start)..all.end.max(it.end));
        self.0.splice(touched, [merged]);
    }

    pub(super) fn union(&self, other: &Self) -> Self {
        let mut all = self.clone();
        other.0.iter().for_each(|range| all.add(range.clone()));
        all
    }

    pub(super) fn contains(&self, index: i32) -> bool {
        self.0.get(self.0.partition_point(|range| range.end <= index)).is_some_and(|range| range.start <= index)
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|range| size(range.end - range.start)).sum()
    }

    /// Returns the indexes below `end` that the set lacks.
    pub(super) fn missing(&self, end: i32) -> impl Iterator<Item = i32> {
        let starts = [0].into_iter().chain(self.0.iter().map(|range| range.end));
        starts.zip(self.0.iter().map(|range| range.start).chain([end])).flat_map(|(start, end)| start..end)
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, Range { start, end }) in self.0.iter().enumerate() {
            write!(f, "{}{start}", if place == 0 { "" } else { "," })?;
            match end - start {
                1 => {}
                2 => write!(f, ",{}", end - 1)?,
                _ => write!(f, "-{}", end - 1)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_merged_cut_and_written_as_upstream_writes_them() {
        let mut indexes = Indexes::parse(Some("7-2147483647,0,x,2-3,-4,6-5"), 10);
        assert_eq!((indexes.to_string().as_str(), indexes.len()), ("0,2,3,7-9", 6));
        assert_eq!(indexes.missing(11).collect::<Vec<_>>(), [1, 4, 5, 6, 10]);
        indexes.insert(1);
        assert_eq!(indexes.to_string(), "0-3,7-9");
        assert_eq!([3, 4, 6, 7].map(|index| indexes.contains(index)), [true, false, false, true]);
    }
}
