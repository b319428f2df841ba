//! The API server, as kubectl finds it, and what it refuses.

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

/// How long one request may take.
const TIMEOUT: Duration = Duration::from_secs(20);

/// What the command line says of where the cluster is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// The namespace; none: the context's.
    pub namespace: Option<String>,
    /// The context of the kubeconfig; none: the current one.
    pub context: Option<String>,
    /// The kubeconfig; none: `KUBECONFIG`, `~/.kube/config`, or the pod's account.
    pub kubeconfig: Option<PathBuf>,
    /// The cluster; none: the only one there.
    pub cluster: Option<String>,
}

/// One namespace of the API server.
#[derive(Clone)]
pub struct Server {
    pub client: Client,
    pub namespace: String,
}

impl Server {
    /// Finds the API server; nothing is asked of it yet.
    pub fn find(reach: &Reach) -> Result<Self, Error> {
        let config = config(reach)?;
        let namespace = reach.namespace.clone();
        let namespace = namespace.unwrap_or_else(|| config.default_namespace.clone());
        let client = Client::try_from(config).map_err(|source| Error::Client(Box::new(source)))?;
        Ok(Self { client, namespace })
    }

    /// Objects of a kind.
    pub fn api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Waits for a request; `resource` is what a rule of a Role would name.
    pub async fn call<T>(
        &self,
        verb: &'static str,
        resource: impl Into<String>,
        request: impl Future<Output = Result<T, kube::Error>>,
    ) -> Result<T, Error> {
        match tokio::time::timeout(TIMEOUT, request).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(source)) => Err(self.refused(verb, resource, Arc::new(source))),
            Err(_) => Err(Error::Slow {
                verb,
                resource: resource.into(),
                seconds: TIMEOUT.as_secs(),
            }),
        }
    }

    /// What an answer of the API server means.
    pub fn refused(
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
                said: status.message.clone(),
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

fn config(reach: &Reach) -> Result<Config, Error> {
    let wrong = |source| Error::Kubeconfig(Box::new(source));
    let found = match &reach.kubeconfig {
        Some(path) => Some(Kubeconfig::read_from(path).map_err(wrong)?),
        None => merged(&usual()).map_err(wrong)?,
    };
    let kubeconfig = match found {
        Some(found) => found,
        // A context that is named is none of a pod.
        None if reach.context.is_some() => Kubeconfig::default(),
        None => return Config::incluster().map_err(|source| Error::NoServer(Box::new(source))),
    };
    of_context(&kubeconfig, reach.context.as_ref()).map_err(wrong)
}

/// What a kubeconfig says of the cluster of a context. `Config::from_custom_kubeconfig` does the same but for the proxy: it holds `NO_PROXY` against the
/// proxy's own address, and fails where that has an empty entry.
fn of_context(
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
    // As a program is told of the cluster that gives a token for it: with the CA read, wherever that stands.
    let told = ExecAuthCluster::try_from(cluster)?;
    let authority = told.certificate_authority_data.as_deref();
    config.root_cert = authority
        .filter(|pem| !pem.is_empty())
        .map(|pem| certificates(cluster, pem))
        .transpose()?;
    if let Some(exec) = &mut user.exec
        && exec.provide_cluster_info
    {
        exec.cluster = Some(told);
    }
    config.auth_info = user;
    Ok(config)
}

/// What is trusted as the CA of a cluster.
fn certificates(cluster: &Cluster, pem: &[u8]) -> Result<Vec<Vec<u8>>, KubeconfigError> {
    let parts = Pem::iter_from_buffer(pem).map_while(Result::ok);
    let certificates = parts.filter(|part| part.label == "CERTIFICATE");
    let found: Vec<Vec<u8>> = certificates.map(|part| part.contents).collect();
    if found.is_empty() {
        let file = cluster.certificate_authority.as_deref();
        let file = file.filter(|_| cluster.certificate_authority_data.is_none());
        let place = file.unwrap_or("certificate-authority-data").into();
        let none = std::io::Error::other("there is no certificate in it");
        let error = LoadDataError::ReadFile(none, place);
        return Err(KubeconfigError::LoadCertificateAuthority(error));
    }
    Ok(found)
}

/// Where kubeconfigs are if nobody says: in the files of `KUBECONFIG`, else at home.
fn usual() -> Vec<PathBuf> {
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

/// What these files say together, as far as they are there.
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
    fn files_of_the_list_that_are_missing_are_passed_over() {
        let place = tempfile::tempdir().expect("a folder");
        let paths = ["none", "a", "b"].map(|name| place.path().join(name));
        assert!(merged(&paths).expect("nothing is wrong").is_none());
        for (path, name) in paths[1..].iter().zip(["a", "b"]) {
            std::fs::write(path, kubeconfig(name, "")).expect("written");
        }
        let found = merged(&paths).expect("readable").expect("two are there");
        assert_eq!(
            found.current_context.as_deref(),
            Some("a"),
            "the first wins"
        );
        assert_eq!(found.contexts.len(), 2);
        std::fs::write(&paths[1], "[").expect("written");
        assert!(merged(&paths).is_err(), "one that is there must be right");
    }

    #[tokio::test]
    async fn the_proxy_of_a_kubeconfig_is_gone_through() {
        let place = tempfile::tempdir().expect("a folder");
        for proxy in ["http://127.0.0.1:1", "socks5://127.0.0.1:1"] {
            let path = place.path().join("config");
            let text = kubeconfig("a", &format!(", proxy-url: \"{proxy}\""));
            std::fs::write(&path, text).expect("written");
            let reach = Reach {
                kubeconfig: Some(path),
                ..Reach::default()
            };
            let config = config(&reach).expect("a server");
            let found = config.proxy_url.as_ref().map(ToString::to_string);
            assert_eq!(found, Some(format!("{proxy}/")));
            let server = Server::find(&reach);
            assert_eq!(
                server.map(|server| server.namespace).ok().as_deref(),
                Some("a"),
                "{proxy}"
            );
        }
    }

    /// Variables are a whole process's: the test above is run once more, in one of its own.
    #[test]
    fn a_no_proxy_that_kubectl_takes_is_taken() {
        let test = "cli::kubectl::reach::tests::the_proxy_of_a_kubeconfig_is_gone_through";
        let program = std::env::current_exe().expect("this one");
        let ran = std::process::Command::new(program)
            .args(["--exact", test])
            .env("HTTPS_PROXY", "http://127.0.0.1:2")
            .env("NO_PROXY", "localhost, 10.0.0.0/8,")
            .output()
            .expect("ran");
        let said = String::from_utf8_lossy(&ran.stdout);
        assert!(ran.status.success() && said.contains("1 passed"), "{said}");
    }

    #[test]
    fn a_kubeconfig_is_read_for_one_context() {
        let pair = rcgen::generate_simple_self_signed(["a.corp".to_owned()]).expect("made");
        let authority = format!(
            "# of the corp\n{}{}",
            pair.cert.pem(),
            pair.signing_key.serialize_pem()
        );
        let place = tempfile::tempdir().expect("a folder");
        let pem = place.path().join("ca.crt");
        std::fs::write(&pem, authority).expect("written");
        let more = format!(
            ", certificate-authority: {}, tls-server-name: c",
            pem.display()
        );
        let user = "users: [{name: a, user: {token: secret}}]";
        let text = kubeconfig("a", &more).replace("users: []", user);
        let read = Kubeconfig::from_yaml(&text).expect("readable");
        let config = of_context(&read, None).expect("whole");
        assert_eq!(config.cluster_url.to_string(), "https://a.corp:6443/");
        assert_eq!(config.default_namespace, "a");
        assert_eq!(config.tls_server_name.as_deref(), Some("c"));
        assert_eq!(config.root_cert, Some(vec![pair.cert.der().to_vec()]));
        assert!(config.auth_info.token.is_some());
        let other = of_context(&read, Some(&"b".to_owned()));
        assert!(matches!(other, Err(KubeconfigError::LoadContext(name)) if name == "b"));
        std::fs::write(&pem, "no PEM").expect("written");
        let said = of_context(&read, None).expect_err("no CA").to_string();
        assert!(said.contains("there is no certificate in it"), "{said}");
    }
}
