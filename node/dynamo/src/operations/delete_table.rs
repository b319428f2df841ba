//! `DeleteTable`.

use kv_api::quotas::Resource;
use kv_api::regions::ReplicaStatus;
use kv_api::tables::{Index, Table, TableStatus};

use super::describe_table::Request;
use super::{OperationContext, backups, read, table_error};
use crate::error::Error;
use crate::input::TABLE_NAME_ONLY;
use crate::{describe, output};

pub async fn run(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&TABLE_NAME_ONLY, body)?;
    context.catch_up().await?;
    let table = context.table(&request.table_name).await?;
    if let Some(deleting) = backups::cancel_load(context, &table).await? {
        write_deleted(context, &deleting, out);
        return Ok(());
    }
    let in_use = |what: &str| {
        Error::ResourceInUse(format!(
            "Attempt to change a resource which is still in use: Table is being {what}: {}",
            table.name
        ))
    };
    if table.indexes.iter().any(Index::is_changing)
        && matches!(table.status, TableStatus::Active | TableStatus::Updating)
    {
        return Err(Error::ResourceInUse(
            "Attempt to change a resource which is still in use: Cannot delete table while indexes are being created, updated, or deleted."
                .into(),
        ));
    }
    match table.status {
        // A replica stays in this status forever if the request that added it was interrupted.
        TableStatus::Creating if table.replica_status == Some(ReplicaStatus::Creating) => {}
        TableStatus::Creating => return Err(in_use("created")),
        TableStatus::Updating => return Err(in_use("updated")),
        TableStatus::Deleting => return Err(in_use("deleted")),
        TableStatus::Active => {}
    }
    if table.deletion_protection {
        return Err(Error::validation(
            "Resource cannot be deleted as it is currently protected against deletion. Disable deletion protection first.",
        ));
    }
    // A further one would displace the stream of another deleted table.
    let resource = (!table.streams.is_empty()).then_some(Resource::DeletedStreams);
    let _turn = context.check_quotas(resource.as_slice()).await?;
    let deleting = context
        .catalog()
        .delete_table(
            &context.caller_as_owner(&table),
            &table.name,
            context.deadline,
        )
        .await
        .map_err(|error| table_error(error, &table.name))?;
    write_deleted(context, &deleting, out);
    Ok(())
}

fn write_deleted(context: &OperationContext<'_>, deleting: &Table, out: &mut Vec<u8>) {
    let view = describe::View {
        warm: describe::WarmStatus::Nothing,
        ..context.view()
    };
    output::object(out, |o| {
        o.object("TableDescription", |o| {
            describe::deleted(o, deleting, &view)
        });
    });
}
