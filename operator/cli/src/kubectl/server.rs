//! Connects to the API server with kubectl's configuration rules, and classifies its errors.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use k8s_openapi::NamespaceResourceScope;
use kube::config::{Cluster, ExecAuthCluster, Kubeconfig, KubeconfigError, LoadDataError};
use kube::{Api, Client, Config, Resource};
use x509_parser::pem::Pem;

use super::Error;
use super::proxy::proxy;

/// The timeout of one request.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// The command-line options that select a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The namespace. Defaults to that of the context.
    pub namespace: Option<String>,
    /// The kubeconfig context. Defaults to the current context.
    pub context: Option<String>,
    /// The kubeconfig. Defaults to `KUBECONFIG`, `~/.kube/config` or the pod's service account.
    pub kubeconfig: Option<PathBuf>,
    /// The cluster's name. Defaults to the only cluster in the namespace.
    pub cluster: Option<String>,
}

/// An API server client for one namespace.
#[derive(Clone)]
pub struct Server {
    pub client: Client,
    pub namespace: String,
}

impl Server {
    /// Creates the client. It sends no request yet.
    pub fn find(options: &Options) -> Result<Self, Error> {
        let config = config(options)?;
        let namespace = options.namespace.clone();
        let namespace = namespace.unwrap_or_else(|| config.default_namespace.clone());
        let client = Client::try_from(config).map_err(|source| Error::Client(Box::new(source)))?;
        Ok(Self { client, namespace })
    }

    /// Returns the API for objects of kind `K` in the namespace.
    pub fn api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Awaits a request with a timeout. `verb` and `resource` are named as in an RBAC rule.
    pub async fn call<T>(
        &self,
        verb: &'static str,
        resource: impl Into<String>,
        request: impl Future<Output = Result<T, kube::Error>>,
    ) -> Result<T, Error> {
        match tokio::time::timeout(TIMEOUT, request).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(source)) => Err(self.api_error(verb, resource, Arc::new(source))),
            Err(_) => Err(Error::Timeout {
                verb,
                resource: resource.into(),
                seconds: TIMEOUT.as_secs(),
            }),
        }
    }

    /// Converts an error from the API server, recognizing missing permissions.
    pub fn api_error(
        &self,
        verb: &'static str,
        resource: impl Into<String>,
        source: Arc<kube::Error>,
    ) -> Error {
        let (resource, namespace) = (resource.into(), self.namespace.clone());
        match &*source {
            kube::Error::Api(status) if status.code == 403 => Error::Forbidden {
                verb,
                resource,
                namespace,
                message: status.message.clone(),
            },
            _ => Error::Api {
                verb,
                resource,
                namespace,
                source,
            },
        }
    }
}

fn config(options: &Options) -> Result<Config, Error> {
    let invalid = |source| Error::Kubeconfig(Box::new(source));
    let found = match &options.kubeconfig {
        Some(path) => Some(Kubeconfig::read_from(path).map_err(invalid)?),
        None => merged(&default_paths()).map_err(invalid)?,
    };
    let kubeconfig = match found {
        Some(found) => found,
        // With an explicit context, never fall back to the pod's service account.
        None if options.context.is_some() => Kubeconfig::default(),
        None => return Config::incluster().map_err(|source| Error::NoServer(Box::new(source))),
    };
    context_config(&kubeconfig, options.context.as_ref()).map_err(invalid)
}

/// Builds the client configuration for a context. This differs from
/// `Config::from_custom_kubeconfig` only in proxy handling: that function matches `NO_PROXY`
/// against the proxy's own address, and fails if `NO_PROXY` has an empty entry.
fn context_config(
    kubeconfig: &Kubeconfig,
    context: Option<&String>,
) -> Result<Config, KubeconfigError> {
    let name = context.or(kubeconfig.current_context.as_ref());
    let name = name.ok_or(KubeconfigError::CurrentContextNotSet)?;
    let mut contexts = kubeconfig.contexts.iter();
    let context = contexts.find(|it| it.name == *name);
    let context = context
        .and_then(|it| it.context.as_ref())
        .ok_or_else(|| KubeconfigError::LoadContext(name.clone()))?;
    let mut clusters = kubeconfig.clusters.iter();
    let cluster = clusters.find(|it| it.name == context.cluster);
    let cluster = cluster
        .and_then(|it| it.cluster.as_ref())
        .ok_or_else(|| KubeconfigError::LoadClusterOfContext(context.cluster.clone()))?;
    let mut users = kubeconfig.auth_infos.iter();
    let user = users.find(|it| Some(&it.name) == context.user.as_ref());
    let mut user = user.and_then(|it| it.auth_info.clone()).unwrap_or_default();

    let url = cluster.server.as_ref();
    let url = url
        .ok_or(KubeconfigError::MissingClusterUrl)?
        .parse::<Uri>();
    let mut config = Config::new(url.map_err(KubeconfigError::ParseClusterUrl)?);
    if let Some(namespace) = &context.namespace {
        config.default_namespace.clone_from(namespace);
    }
    let environment = |name: &str| std::env::var(name).ok();
    config.proxy_url = proxy(
        cluster.proxy_url.as_deref(),
        &config.cluster_url,
        environment,
    )
    .map_err(KubeconfigError::ParseProxyUrl)?;
    config.accept_invalid_certs = cluster.insecure_skip_tls_verify.unwrap_or(false);
    config.disable_compression = cluster.disable_compression.unwrap_or(false);
    config.tls_server_name.clone_from(&cluster.tls_server_name);
    // This conversion, meant for exec credential plugins, loads the CA from inline data or a file.
    let exec_cluster = ExecAuthCluster::try_from(cluster)?;
    let authority = exec_cluster.certificate_authority_data.as_deref();
    config.root_cert = authority
        .filter(|pem| !pem.is_empty())
        .map(|pem| certificates(cluster, pem))
        .transpose()?;
    if let Some(exec) = &mut user.exec
        && exec.provide_cluster_info
    {
        exec.cluster = Some(exec_cluster);
    }
    config.auth_info = user;
    Ok(config)
}

/// Parses a cluster's CA bundle into DER certificates.
fn certificates(cluster: &Cluster, pem: &[u8]) -> Result<Vec<Vec<u8>>, KubeconfigError> {
    let parts = Pem::iter_from_buffer(pem).map_while(Result::ok);
    let certificates = parts.filter(|part| part.label == "CERTIFICATE");
    let found: Vec<Vec<u8>> = certificates.map(|part| part.contents).collect();
    if found.is_empty() {
        let file = cluster.certificate_authority.as_deref();
        let file = file.filter(|_| cluster.certificate_authority_data.is_none());
        let origin = file.unwrap_or("certificate-authority-data").into();
        let none = std::io::Error::other("it contains no certificate");
        let error = LoadDataError::ReadFile(none, origin);
        return Err(KubeconfigError::LoadCertificateAuthority(error));
    }
    Ok(found)
}

/// Returns the default kubeconfig paths: those in `KUBECONFIG`, or else `~/.kube/config`.
fn default_paths() -> Vec<PathBuf> {
    match std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty()) {
        Some(list) => std::env::split_paths(&list)
            .filter(|path| !path.as_os_str().is_empty())
            .collect(),
        None => std::env::home_dir()
            .map(|home| home.join(".kube/config"))
            .into_iter()
            .collect(),
    }
}

/// Merges the kubeconfig files that exist. Returns `None` if none does.
fn merged(paths: &[PathBuf]) -> Result<Option<Kubeconfig>, KubeconfigError> {
    let mut all: Option<Kubeconfig> = None;
    for path in paths {
        let next = match Kubeconfig::read_from(path) {
            Err(KubeconfigError::ReadConfig(source, _))
                if source.kind() == std::io::ErrorKind::NotFound =>
            {
                continue;
            }
            next => next?,
        };
        all = Some(match all {
            Some(before) => before.merge(next)?,
            None => next,
        });
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kubeconfig(name: &str, more: &str) -> String {
        format!(
            "apiVersion: v1
kind: Config
current-context: {name}
contexts: [{{name: {name}, context: {{cluster: {name}, user: {name}, namespace: {name}}}}}]
clusters: [{{name: {name}, cluster: {{server: \"https://{name}.corp:6443\"{more}}}}}]
users: []
"
        )
    }

    #[test]
    fn skips_missing_kubeconfig_files() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = ["none", "a", "b"].map(|name| dir.path().join(name));
        assert!(merged(&paths).expect("missing files are skipped").is_none());
        for (path, name) in paths[1..].iter().zip(["a", "b"]) {
            std::fs::write(path, kubeconfig(name, "")).expect("written");
        }
        let found = merged(&paths).expect("readable").expect("two files exist");
        assert_eq!(
            found.current_context.as_deref(),
            Some("a"),
            "the first wins"
        );
        assert_eq!(found.contexts.len(), 2);
        std::fs::write(&paths[1], "[").expect("written");
        assert!(merged(&paths).is_err(), "an existing file must be valid");
    }

    #[tokio::test]
    async fn uses_the_kubeconfig_proxy() {
        let dir = tempfile::tempdir().expect("a directory");
        for proxy in ["http://127.0.0.1:1", "socks5://127.0.0.1:1"] {
            let path = dir.path().join("config");
            let text = kubeconfig("a", &format!(", proxy-url: \"{proxy}\""));
            std::fs::write(&path, text).expect("written");
            let options = Options {
                kubeconfig: Some(path),
                ..Options::default()
            };
            let config = config(&options).expect("a server");
            let found = config.proxy_url.as_ref().map(ToString::to_string);
            assert_eq!(found, Some(format!("{proxy}/")));
            let server = Server::find(&options);
            assert_eq!(
                server.map(|server| server.namespace).ok().as_deref(),
                Some("a"),
                "{proxy}"
            );
        }
    }

    /// Environment variables are process-wide, so this reruns the test above in a child process.
    #[test]
    fn accepts_no_proxy_with_an_empty_entry() {
        let test = "kubectl::server::tests::uses_the_kubeconfig_proxy";
        let program = std::env::current_exe().expect("the test binary");
        let ran = std::process::Command::new(program)
            .args(["--exact", test])
            .env("HTTPS_PROXY", "http://127.0.0.1:2")
            .env("NO_PROXY", "localhost, 10.0.0.0/8,")
            .output()
            .expect("ran");
        let text = String::from_utf8_lossy(&ran.stdout);
        assert!(ran.status.success() && text.contains("1 passed"), "{text}");
    }

    #[test]
    fn builds_the_config_for_a_context() {
        let pair = rcgen::generate_simple_self_signed(["a.corp".to_owned()]).expect("generated");
        let authority = format!(
            "# of the corp\n{}{}",
            pair.cert.pem(),
            pair.signing_key.serialize_pem()
        );
        let dir = tempfile::tempdir().expect("a directory");
        let pem = dir.path().join("ca.crt");
        std::fs::write(&pem, authority).expect("written");
        let more = format!(
            ", certificate-authority: {}, tls-server-name: c",
            pem.display()
        );
        let user = "users: [{name: a, user: {token: secret}}]";
        let text = kubeconfig("a", &more).replace("users: []", user);
        let read = Kubeconfig::from_yaml(&text).expect("readable");
        let config = context_config(&read, None).expect("valid");
        assert_eq!(config.cluster_url.to_string(), "https://a.corp:6443/");
        assert_eq!(config.default_namespace, "a");
        assert_eq!(config.tls_server_name.as_deref(), Some("c"));
        assert_eq!(config.root_cert, Some(vec![pair.cert.der().to_vec()]));
        assert!(config.auth_info.token.is_some());
        let other = context_config(&read, Some(&"b".to_owned()));
        assert!(matches!(other, Err(KubeconfigError::LoadContext(name)) if name == "b"));
        std::fs::write(&pem, "no PEM").expect("written");
        let text = context_config(&read, None).expect_err("no CA").to_string();
        assert!(text.contains("it contains no certificate"), "{text}");
    }
}
