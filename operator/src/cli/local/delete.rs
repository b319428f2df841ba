//! `kv-operator local delete`: removes a cluster that is stopped, with all its data.

use std::io::{BufRead, IsTerminal, Write};
use std::path::Path;

use super::{Error, shutdown, status};
use crate::cli::commands;
use crate::platform::local;

/// Deletes the cluster of a directory, and the directory unless others have files in it. Asks first in a terminal, unless `yes`.
///
/// # Errors
/// There is no cluster, it still runs, or nobody said yes.
pub fn delete(root: &Path, yes: bool) -> Result<(), Error> {
    let (dir, name) = status::find(root)?;
    let _lock = dir.lock()?;
    let nodes = shutdown::names(&shutdown::running(&dir)?);
    if !nodes.is_empty() {
        return Err(local::Error::StillRunning {
            nodes,
            dir: dir.root().to_owned(),
        }
        .into());
    }
    if !yes && !ask(&name, dir.root()).map_err(commands::Error::Output)? {
        return Err(Error::NotConfirmed {
            dir: dir.root().to_owned(),
        });
    }
    Ok(dir.delete(&name)?)
}

fn ask(name: &str, dir: &Path) -> std::io::Result<bool> {
    let input = std::io::stdin();
    if !input.is_terminal() {
        return Ok(false);
    }
    let mut terminal = std::io::stderr();
    write!(
        terminal,
        "Delete cluster {name} with all its data in {}? Type its name to go on: ",
        dir.display()
    )?;
    terminal.flush()?;
    let mut answer = String::new();
    input.lock().read_line(&mut answer)?;
    Ok(answer.trim() == name)
}
