//! Stops a pod that was copied to another namespace.
//!
//! Such a pod has the addresses and the credentials of the original, and would act on the original
//! cluster. The operator therefore writes the namespace into each pod template, and has Kubernetes
//! pass the actual one beside it.

/// The environment variable with the namespace for which the operator has written the template.
pub const INTENDED_VARIABLE: &str = "RINGKV_INTENDED_NAMESPACE";
/// The environment variable with the namespace of the pod, from the downward API.
pub const ACTUAL_VARIABLE: &str = "RINGKV_POD_NAMESPACE";

/// The process runs in a copy of a pod.
#[derive(Debug)]
pub struct CopiedPod {
    intended: String,
    actual: String,
}

impl std::fmt::Display for CopiedPod {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let CopiedPod { intended, actual } = self;
        write!(
            f,
            "this pod was copied from the namespace {intended} to {actual}, and would act on the \
             original cluster: adopt the copy with spec.storage.adopt, or delete it"
        )
    }
}

impl std::error::Error for CopiedPod {}

/// Checks the environment. Call it before the process opens a file or a connection.
///
/// # Errors
/// Fails if both variables are set and differ.
pub fn check() -> Result<(), CopiedPod> {
    match [INTENDED_VARIABLE, ACTUAL_VARIABLE].map(std::env::var) {
        [Ok(intended), Ok(actual)] if intended != actual => Err(CopiedPod { intended, actual }),
        _ => Ok(()),
    }
}
