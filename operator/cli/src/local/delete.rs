//! `kv-operator local delete`: deletes a stopped cluster and all its data.

use std::io::{BufRead, IsTerminal, Write};
use std::path::Path;

use super::{Error, shutdown, status};
use crate::commands;

/// Deletes the cluster in `root`, and the directory itself unless it contains unrelated files.
/// Without `yes`, it asks for confirmation in a terminal.
///
/// # Errors
/// Fails if there is no cluster, the cluster is running, or the user does not confirm.
pub fn delete(root: &Path, yes: bool) -> Result<(), Error> {
    let (dir, name) = status::find(root)?;
    let _lock = dir.lock()?;
    let nodes = shutdown::names(&shutdown::running(&dir)?);
    if !nodes.is_empty() {
        return Err(kv_local::Error::StillRunning {
            nodes,
            dir: dir.root().to_owned(),
        }
        .into());
    }
    if !yes && !confirm(&name, dir.root()).map_err(commands::Error::Output)? {
        return Err(Error::NotConfirmed {
            dir: dir.root().to_owned(),
        });
    }
    Ok(dir.delete(&name)?)
}

fn confirm(name: &str, dir: &Path) -> std::io::Result<bool> {
    let input = std::io::stdin();
    if !input.is_terminal() {
        return Ok(false);
    }
    let mut terminal = std::io::stderr();
    write!(
        terminal,
        "This permanently deletes cluster {name} and all its data in {}. Type the cluster's name to confirm: ",
        dir.display()
    )?;
    terminal.flush()?;
    let mut line = String::new();
    input.lock().read_line(&mut line)?;
    Ok(line.trim() == name)
}
