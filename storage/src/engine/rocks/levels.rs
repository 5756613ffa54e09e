//! The tables of a family, and the small steps that bring a table down to the last level.
//!
//! A table of an upper level may have a few keys of every tenant. RocksDB would merge it with the
//! whole level below in one compaction. So such a table is first *cut* where the level below
//! divides into *spans*. Each piece is then merged with one span, and a span without a piece stays
//! as it is.
//!
//! What must hold: a step names every table that RocksDB would add to it, so that its size is
//! known.

pub(super) const LAST_LEVEL: u8 = 6;

/// A large family has about so many tables, because each takes a descriptor while it is read.
const TABLES_OF_LARGE_FAMILY: u64 = 256;

#[derive(Clone, Debug)]
pub(super) struct Table {
    /// A later file has a higher number. Blob files take their numbers from the same counter.
    pub(super) number: u64,
    pub(super) level: u8,
    pub(super) bytes: u64,
    pub(super) first_key: Vec<u8>,
    /// The last key, or the end of a range tombstone.
    pub(super) last_key: Vec<u8>,
    pub(super) oldest_sequence: u64,
    /// 0 in the last level once the table has no tombstone, and no row for an older view.
    pub(super) newest_sequence: u64,
    /// `None`: the table has no pointers.
    pub(super) oldest_blob_file: Option<u64>,
    /// The CRC-32C of the whole file. `None`: a release before 0.5.0 has written it.
    pub(super) checksum: Option<u32>,
    /// A compaction is rewriting the table.
    pub(super) is_busy: bool,
}

impl Table {
    pub(super) fn overlaps(&self, lower: &[u8], upper: &[u8]) -> bool {
        self.first_key[..] < *upper && self.last_key[..] >= *lower
    }
}

/// One engine compaction.
#[derive(Debug)]
pub(super) struct Step {
    /// By level.
    pub(super) tables: Vec<Table>,
    pub(super) output_level: u8,
    pub(super) table_bytes_max: u64,
    /// The keys at which the spans below the output begin.
    pub(super) cuts: Vec<Vec<u8>>,
}

impl Step {
    pub(super) fn input_bytes(&self) -> u64 {
        self.tables.iter().map(|table| table.bytes).sum()
    }
}

/// The tables of a family at one moment.
pub(super) struct Levels(Vec<Table>);

impl Levels {
    /// Takes the tables by level. Level 0 begins with its newest table, and every other level with
    /// its lowest keys.
    pub(super) fn new(tables: Vec<Table>) -> Self {
        Levels(tables)
    }

    pub(super) fn all(&self) -> &[Table] {
        &self.0
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.iter().map(|table| table.bytes).sum()
    }

    pub(super) fn at(&self, level: u8) -> &[Table] {
        let start = self.0.partition_point(|table| table.level < level);
        let end = self.0.partition_point(|table| table.level <= level);
        &self.0[start..end]
    }

    /// Returns the first level with tables below this one.
    fn below(&self, level: u8) -> Option<u8> {
        self.0.iter().map(|table| table.level).find(|found| *found > level)
    }

    /// Returns the steps for a family whose tables have at least this size.
    pub(super) fn planner(&self, table_bytes_min: u64) -> Planner<'_> {
        Planner { levels: self, table_bytes: table_bytes_min.max(self.bytes() / TABLES_OF_LARGE_FAMILY) }
    }
}

pub(super) struct Planner<'a> {
    levels: &'a Levels,
    table_bytes: u64,
}

impl Planner<'_> {
    /// Returns the step that writes a table again in its level, which is not level 0.
    pub(super) fn in_place(&self, table: &Table) -> Step {
        self.step(self.with_companions(table).to_vec(), table.level)
    }

    /// Returns the step that cuts a table, if the table reaches several spans. Level 0 cannot take
    /// the pieces, so those go to an empty level above the others.
    pub(super) fn cut(&self, table: &Table) -> Option<Step> {
        let lower_level = self.levels.below(table.level)?;
        let upper = self.with_companions(table);
        let output_level = if table.level == 0 { lower_level - 1 } else { table.level };
        let has_several_spans = self.spans_reached(upper, lower_level).len() > 1;
        (has_several_spans && output_level > 0).then(|| self.step(upper.to_vec(), output_level))
    }

    /// Returns the step that merges a table with the spans that it reaches.
    pub(super) fn merge(&self, table: &Table) -> Step {
        let lower_level = self.levels.below(table.level).unwrap_or(LAST_LEVEL);
        let upper = self.with_companions(table);
        let lower = self.spans_reached(upper, lower_level).concat();
        self.step([upper, &lower].concat(), lower_level)
    }

    fn step(&self, tables: Vec<Table>, output_level: u8) -> Step {
        let spans = self.levels.below(output_level).map(|level| self.spans(level)).unwrap_or_default();
        let cuts = spans.iter().skip(1).map(|span| span[0].first_key.clone()).collect();
        Step { tables, output_level, table_bytes_max: self.table_bytes, cuts }
    }

    /// Returns a table with those that cannot be compacted apart from it. In level 0 those are all
    /// older tables.
    fn with_companions(&self, table: &Table) -> &[Table] {
        let level = self.levels.at(table.level);
        let is_it = |other: &Table| other.number == table.number;
        if table.level == 0 {
            return &level[level.iter().position(is_it).unwrap_or(level.len())..];
        }
        level.chunk_by(share_a_key).find(|chain| chain.iter().any(is_it)).unwrap_or_default()
    }

    /// Divides a level into runs of at least half a table's size. So a small table is merged with
    /// its neighbour, and years of steps leave no crumbs.
    fn spans(&self, level: u8) -> Vec<&[Table]> {
        let mut spans = Vec::new();
        let mut rest = self.levels.at(level);
        while !rest.is_empty() {
            let mut count = 0;
            let mut bytes = 0;
            for chain in rest.chunk_by(share_a_key) {
                count += chain.len();
                bytes += chain.iter().map(|table| table.bytes).sum::<u64>();
                if bytes >= self.table_bytes / 2 {
                    break;
                }
            }
            let (span, after) = rest.split_at(count);
            spans.push(span);
            rest = after;
        }
        spans
    }

    /// A span reaches from its first key to that of the next one. The first span has no beginning.
    fn spans_reached(&self, upper: &[Table], level: u8) -> Vec<&[Table]> {
        let spans = self.spans(level);
        let span_of = |key: &[u8]| spans.partition_point(|span| span[0].first_key[..] <= *key).saturating_sub(1);
        let first = upper.iter().map(|table| span_of(&table.first_key)).min().unwrap_or(0);
        let last = upper.iter().map(|table| span_of(&table.last_key)).max().unwrap_or(0);
        spans.get(first..=last).unwrap_or_default().to_vec()
    }
}

/// Neighbours share a key if a range tombstone goes on from one into the other.
fn share_a_key(left: &Table, right: &Table) -> bool {
    left.last_key >= right.first_key
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the level, first key, last key and size of each table. Its place is its number.
    fn levels(tables: &[(u8, u8, u8, u64)]) -> Levels {
        let table = |(number, &(level, first, last, bytes))| Table {
            number,
            level,
            bytes,
            first_key: vec![first],
            last_key: vec![last],
            oldest_sequence: 0,
            newest_sequence: 0,
            oldest_blob_file: None,
            checksum: None,
            is_busy: false,
        };
        Levels::new((0..).zip(tables).map(table).collect())
    }

    fn summary(step: Step) -> (Vec<u64>, u8, Vec<u8>) {
        (step.tables.iter().map(|table| table.number).collect(), step.output_level, step.cuts.concat())
    }

    #[test]
    fn a_wide_table_is_cut_where_spans_begin() {
        let levels = levels(&[(0, 1, 9, 5), (0, 0, 99, 5), (6, 10, 19, 100), (6, 20, 21, 1), (6, 30, 39, 100)]);
        let planner = levels.planner(100);
        assert_eq!(summary(planner.cut(&levels.all()[0]).unwrap()), (vec![0, 1], 5, vec![20]));
        assert_eq!(summary(planner.cut(&levels.all()[1]).unwrap()), (vec![1], 5, vec![20]));
    }

    #[test]
    fn a_piece_is_merged_with_its_span_alone() {
        let levels = levels(&[(5, 0, 5, 5), (5, 25, 26, 5), (6, 10, 19, 100), (6, 20, 21, 1), (6, 30, 39, 100)]);
        let planner = levels.planner(100);
        assert!(planner.cut(&levels.all()[0]).is_none());
        assert_eq!(summary(planner.merge(&levels.all()[0])), (vec![0, 2], 6, vec![]));
        assert_eq!(summary(planner.merge(&levels.all()[1])), (vec![1, 3, 4], 6, vec![]));
    }

    #[test]
    fn tables_that_share_a_key_stay_together() {
        let levels = levels(&[(4, 1, 5, 5), (4, 5, 6, 5), (4, 7, 8, 5), (5, 0, 9, 100), (5, 9, 12, 100), (6, 0, 9, 1)]);
        assert_eq!(summary(levels.planner(100).merge(&levels.all()[1])), (vec![0, 1, 3, 4], 5, vec![]));
    }

    #[test]
    fn level_0_is_merged_whole_where_no_level_is_empty() {
        let levels = levels(&[(0, 0, 99, 5), (1, 10, 19, 100), (1, 30, 39, 100)]);
        let planner = levels.planner(100);
        assert!(planner.cut(&levels.all()[0]).is_none());
        assert_eq!(summary(planner.merge(&levels.all()[0])), (vec![0, 1, 2], 1, vec![]));
    }
}
