//! The files that the console serves. They hold no data of a cluster, and need no token.

use base64::Engine as _;
use sha2::{Digest as _, Sha256};

/// An embedded file.
pub(crate) struct File {
    /// The path of its URL, without the leading slash.
    path: &'static str,
    pub(crate) content: &'static str,
}

/// Embeds files of `web/` under their own paths.
macro_rules! web {
    ($($path:literal,)*) => {
        &[$(File { path: $path, content: include_str!(concat!("../web/", $path)) }),*]
    };
}

const FILES: &[File] = web![
    "api.js",
    "app.js",
    "chart.js",
    "format.js",
    "icon.svg",
    "index.html",
    "item.js",
    "pages/editor.js",
    "pages/heat.js",
    "pages/items.js",
    "pages/jobs.js",
    "pages/overview.js",
    "pages/partiql.js",
    "pages/partitions.js",
    "pages/regions.js",
    "pages/runbook.js",
    "pages/tables.js",
    "ring.js",
    "router.js",
    "style.css",
    "ui.js",
    "vendor/hooks.mjs",
    "vendor/htm.LICENSE",
    "vendor/htm.mjs",
    "vendor/preact.LICENSE",
    "vendor/preact.mjs",
];

/// The runbook is embedded so that it can be read without the internet.
const RUNBOOK: File = File {
    path: "conditions.md",
    content: include_str!("../../../docs/runbooks/conditions.md"),
};

impl File {
    pub(crate) fn media_type(&self) -> &'static str {
        match self.path.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("js" | "mjs") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/plain; charset=utf-8",
        }
    }
}

/// Returns the file at the path of a URL.
pub(crate) fn find(path: &str) -> Option<&'static File> {
    let path = match path.strip_prefix('/')? {
        "" => "index.html",
        path => path,
    };
    let mut files = FILES.iter().chain([&RUNBOOK]);
    files.find(|file| file.path == path)
}

/// Returns a policy that allows only the console's own files and its import map. With Trusted Types
/// and no policy for them, the browser also rejects every conversion of a string to markup.
pub(crate) fn content_security_policy() -> String {
    let page = find("/").map_or("", |file| file.content);
    let rest = page.split_once(r#"<script type="importmap">"#);
    let import_map = rest.and_then(|(_, rest)| rest.split("</script>").next());
    let digest = Sha256::digest(import_map.unwrap_or_default());
    let digest = base64::engine::general_purpose::STANDARD.encode(digest);
    format!(
        "default-src 'self'; script-src 'self' 'sha256-{digest}'; object-src 'none'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'"
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn embeds_every_file_of_the_front_end() {
        let web = Path::new(env!("CARGO_MANIFEST_DIR")).join("web");
        for directory in ["", "pages/", "vendor/"] {
            for entry in std::fs::read_dir(web.join(directory)).unwrap() {
                let entry = entry.unwrap();
                let path = format!("/{directory}{}", entry.file_name().display());
                assert!(entry.path().is_dir() || find(&path).is_some(), "{path}");
            }
        }
    }
}
