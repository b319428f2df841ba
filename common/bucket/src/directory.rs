//! A directory that serves as a bucket. A network file system can hang, so every access runs on a
//! blocking thread.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use object_store::local::LocalFileSystem;

use crate::Error;

#[derive(Clone, Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    /// The directory is created if it is missing.
    is_local: bool,
    is_durable: bool,
}

impl Directory {
    pub fn shared(path: PathBuf) -> Directory {
        Directory {
            path,
            is_local: false,
            is_durable: true,
        }
    }

    pub fn local(path: PathBuf, is_durable: bool) -> Directory {
        Directory {
            path,
            is_local: true,
            is_durable,
        }
    }

    pub fn url(&self) -> String {
        format!("file://{}", self.path.display())
    }

    /// Runs `access` on a blocking thread, once the directory is known to exist.
    async fn run<T: Send + 'static>(
        &self,
        action: &'static str,
        access: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let Directory { path, is_local, .. } = self.clone();
        let task = tokio::task::spawn_blocking(move || {
            if is_local {
                std::fs::create_dir_all(&path)?;
            }
            path.is_dir().then(|| access(&path)).transpose()
        });
        match task.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(Some(result)) => Ok(result),
            Ok(None) => Err(Error::NoBucket { url: self.url() }),
            Err(error) => Err(Error::Failed {
                action,
                object: self.url(),
                cause: error.to_string(),
            }),
        }
    }

    pub async fn open(&self) -> Result<LocalFileSystem, Error> {
        let open = |path: &Path| LocalFileSystem::new_with_prefix(path).map_err(io::Error::other);
        let store = self.run("open", open).await?;
        Ok(store
            .with_fsync(self.is_durable)
            .with_automatic_cleanup(true))
    }

    /// See [`Bucket::names`](crate::Bucket::names). `object_store` lists a directory in no order,
    /// so each page would have to visit every file.
    pub async fn names(
        &self,
        folder: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        let prefix = match folder {
            "" => String::new(),
            folder => format!("{folder}/"),
        };
        let after = after.to_owned();
        self.run("list", move |root| {
            let mut names = Vec::new();
            walk(root, &prefix, &after, limit, &mut names)?;
            Ok(names)
        })
        .await
    }
}

/// Appends the names under `prefix`, which is empty or ends with a slash.
fn walk(
    root: &Path,
    prefix: &str,
    after: &str,
    limit: usize,
    names: &mut Vec<String>,
) -> io::Result<()> {
    let entries = match std::fs::read_dir(root.join(prefix)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    let mut children = Vec::new();
    for entry in entries {
        let entry = entry?;
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            // A file system's own folder is readable only by root.
            if name != "lost+found" {
                children.push(name + "/");
            }
        } else if !is_unfinished_upload(&name) {
            children.push(name);
        }
    }
    children.retain(|name| name.as_str() > after || name.ends_with('/') && after.starts_with(name));
    children.sort_unstable();
    for child in children {
        if names.len() >= limit {
            break;
        }
        if child.ends_with('/') {
            walk(root, &child, after, limit, names)?
        } else {
            names.push(child)
        }
    }
    Ok(())
}

/// `object_store` writes to `NAME#NUMBER` and then renames the file.
fn is_unfinished_upload(name: &str) -> bool {
    name.rsplit_once('#')
        .is_some_and(|(_, number)| number.parse::<u64>().is_ok())
}
