//! Validates a request for a leaderless table, and determines its quorums.

use kv_model::expression::{Action as UpdateAction, UpdateOperand, UpdateValue};
use prost::Message as _;

use crate::api::leaderless::{QuorumOptions, Replication, Unsupported};
use crate::api::{Action, Consistency, Error, Operation, RowSource, Write};
use crate::leaderless::siblings::CausalContext;
use crate::meta::records::Table;
use crate::mutants::{Mutant, active};
use crate::partition::evaluate::Parsed;

/// How a request is executed.
#[derive(Debug)]
pub(super) struct Plan {
    /// The table's settings with the request's R and W.
    pub quorum: Replication,
    /// Whether the response has a context.
    pub is_causal: bool,
    /// The context that the client has supplied.
    pub context: Option<CausalContext>,
    pub parsed: Parsed,
}

impl Plan {
    pub fn of(
        table: &Table,
        mut quorum: Replication,
        operation: &Operation,
    ) -> Result<Plan, Error> {
        let name = &table.name;
        let mut parsed = Parsed::default();
        let (options, consistency) = match operation {
            Operation::Write(write) => {
                parsed = parse_write(name, write)?;
                (write.quorum.as_deref(), Consistency::Eventual)
            }
            Operation::Get(get) if !get.transactional => (get.quorum.as_deref(), get.consistency()),
            Operation::Page(page) => (page.quorum.as_deref(), page.consistency()),
            Operation::Get(_) | Operation::Prepare(_) | Operation::Finish(_) => {
                return Err(Unsupported::Transactions.error(name));
            }
            Operation::Entries(_) if !table.is_loading() => {
                return Err(Error::Validation(format!(
                    "table {name} is not being loaded"
                )));
            }
            Operation::Entries(_) => {
                quorum.w = quorum.w.max(quorum.n / 2 + 1);
                quorum.sloppy_quorum = false;
                (None, Consistency::Eventual)
            }
            // A backup reads enough replicas to find every write that was made with the table's W.
            Operation::Rows(rows) if rows.source() == RowSource::Data => {
                let replicas = if quorum.sloppy_quorum { 1 } else { quorum.w };
                quorum.r = quorum.n - replicas + 1;
                (None, Consistency::Eventual)
            }
            Operation::Rows(_) | Operation::Archive(_) => {
                quorum.r = 1;
                (None, Consistency::Eventual)
            }
        };
        if let Some(options) = options {
            override_quorums(name, &mut quorum, options)?;
        }
        if consistency == Consistency::Strong && !quorum.overlaps() {
            let Replication { n, r, w, .. } = quorum;
            let kind = if quorum.sloppy_quorum {
                "sloppy"
            } else {
                "strict"
            };
            return Err(Error::Validation(format!(
                "ConsistentRead requires a strict quorum with R + W > N, but the leaderless table \
                 {name} has a {kind} quorum with N = {n}, R = {r} and W = {w}. Change its \
                 settings, or read without ConsistentRead."
            )));
        }
        quorum.sloppy_quorum |= active(Mutant::HintCountsInStrictQuorum);
        let context = options.map(|it| &it.context).filter(|it| !it.is_empty());
        let context = context.map(|it| CausalContext::decode(&it[..])).transpose();
        Ok(Plan {
            quorum,
            is_causal: options.is_some(),
            context: context.map_err(|_| Error::Validation("The context is invalid.".into()))?,
            parsed,
        })
    }
}

fn override_quorums(
    table: &str,
    quorum: &mut Replication,
    options: &QuorumOptions,
) -> Result<(), Error> {
    let n = quorum.n;
    for (name, own, wanted) in [
        ("R", &mut quorum.r, options.r),
        ("W", &mut quorum.w, options.w),
    ] {
        if wanted > n {
            return Err(Error::Validation(format!(
                "{name} is {wanted}, but the table {table} has only {n} replicas. Use a value from \
                 1 to {n}, or 0 for the table's setting."
            )));
        }
        *own = if wanted > 0 { wanted } else { *own };
    }
    Ok(())
}

fn parse_write(table: &str, write: &Write) -> Result<Parsed, Error> {
    if write.condition.is_some() || write.expected_version > 0 {
        return Err(Unsupported::Conditions.error(table));
    }
    let has_context = write
        .quorum
        .as_ref()
        .is_some_and(|it| !it.context.is_empty());
    if has_context && matches!(write.action, Some(Action::Update(_))) {
        return Err(Error::Validation(
            "An update reads the item itself, so it cannot have a context. Merge the siblings, \
             and put the result with the context."
                .into(),
        ));
    }
    let parsed = Parsed::of(write)?;
    let mut actions = parsed.update().into_iter().flat_map(|it| it.actions());
    match actions.any(accumulates) {
        true => Err(Unsupported::Counters.error(table)),
        false => Ok(parsed),
    }
}

/// Whether an action's purpose is to add to the effects of other updates.
fn accumulates(action: &UpdateAction) -> bool {
    fn appends(operand: &UpdateOperand) -> bool {
        match operand {
            UpdateOperand::ListAppend(..) => true,
            UpdateOperand::IfNotExists(_, fallback) => appends(fallback),
            UpdateOperand::Path(_) | UpdateOperand::Value(_) => false,
        }
    }
    match action {
        UpdateAction::Add { .. } => true,
        UpdateAction::Set { value, .. } => match value {
            UpdateValue::Operand(operand) => appends(operand),
            UpdateValue::Sum(..) | UpdateValue::Difference(..) => true,
        },
        UpdateAction::Remove { .. } | UpdateAction::Delete { .. } => false,
    }
}
