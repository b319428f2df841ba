//! What happened in runs: proof that they exercised what they claim to.

macro_rules! counts {
    ($($name:ident),* $(,)?) => {
        /// Numbers of events.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Counts { $(pub $name: u64,)* }

        impl Counts {
            pub fn add(&mut self, other: &Counts) {
                $(self.$name += other.$name;)*
            }

            /// Names and numbers.
            pub fn list(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name),)*]
            }
        }
    };
}

counts! {
    requests, writes, writes_that_change_nothing, status_writes, conflicts, real_conflicts, refused, replies_lost, hung, watches,
    changes_late, changes_repeated, compactions, crashes, crashes_after_a_step, lease_changes, two_at_work, evictions,
    evictions_held, pods_killed, processes_crashed, workers_away, workers_unknown, permits_given, permits_refused, nodes_calls_lost,
    scaled_out, scaled_in, turned_back, restarts_wanted, operators_upgraded, deleted_and_made_again, adopted, nodes_made,
    nodes_removed, nodes_marked_failed, volumes_retired, volumes_deleted, foreign_changes,
}
