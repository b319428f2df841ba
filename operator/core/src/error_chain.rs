//! Formats errors for conditions and for the terminal.

/// Joins the messages of an error and its causes with colons, omitting repetitions.
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    kv_probes::causes::describe_with(error, |cause| {
        // The client's own text for a rejected request is a debug dump of the whole response.
        let boxed = cause.downcast_ref::<Box<kube::Error>>().map(Box::as_ref);
        match boxed.or(cause.downcast_ref())? {
            kube::Error::Api(status) => Some(status.message.clone()),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::kubernetes::Error;

    #[test]
    fn shows_only_the_message_of_a_rejected_request() {
        let status = serde_json::json!({"code": 422, "reason": "Invalid", "message": "bad label"});
        let source = kube::Error::Api(serde_json::from_value(status).expect("a status"));
        let error = Error::Api {
            verb: "apply",
            kind: "Service",
            name: "rides".into(),
            source: Box::new(source),
        };
        assert_eq!(chain(&error), "cannot apply Service rides: bad label");
    }
}
