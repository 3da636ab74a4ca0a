//! `dunlin disown-replicas`: a hook of the Helm chart, which leaves the number of gateways to an
//! autoscaler.
//!
//! If a manifest no longer has a field that was applied earlier, Kubernetes deletes the field, and
//! `replicas` then becomes 1. This command removes `replicas` from the two records of what was
//! applied: `managedFields` for server-side apply, and an annotation for `kubectl apply`. The
//! number itself does not change. The image has no kubectl that could do this.

use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use hyper::StatusCode;
use proto::app::Secret;
use serde_json::{Value, json};

use super::inspect::print;
use crate::client::{Server, problem};

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Controllers write the status of a Deployment at any time, which makes a patch fail.
const ATTEMPTS: usize = 10;

#[derive(Debug, Args)]
pub struct Options {
    /// Address of the Kubernetes API. Set SSL_CERT_FILE to the file of its authority.
    #[arg(long, value_name = "URL")]
    api: Server,
    /// File with the token of a service account that may get and patch the Deployment.
    #[arg(long, value_name = "FILE")]
    token_file: PathBuf,
    /// Namespace of the Deployment.
    namespace: String,
    /// Name of the Deployment.
    name: String,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let token = std::fs::read_to_string(&options.token_file)
        .with_context(|| format!("could not read {}", options.token_file.display()))
        .map_err(|error| Exit::Io.with(error))?;
    let outcome = super::runtime()?
        .block_on(disown(options, &Secret::new(token.trim())))
        .with_context(|| format!("could not leave {} to its autoscaler", options.name))
        .map_err(|error| Exit::Unavailable.with(error))?;
    print(&format!("{} {outcome}\n", options.name))
}

async fn disown(options: &Options, token: &Secret) -> anyhow::Result<&'static str> {
    let path = format!(
        "/apis/apps/v1/namespaces/{}/deployments/{}",
        options.namespace, options.name
    );
    let mut connection = options.api.connect().await?;
    for _ in 0..ATTEMPTS {
        let deployment = match connection.get_with_token(&path, Some(token)).await? {
            (StatusCode::OK, text) => serde_json::from_str(&text)?,
            (StatusCode::NOT_FOUND, _) => return Ok("does not exist yet"),
            (status, text) => bail!(problem(status, &text)),
        };
        let Some(patch) = patch(&deployment) else {
            return Ok("already leaves its replicas to the autoscaler");
        };
        match connection.merge_patch(&path, token, &patch).await? {
            (StatusCode::OK, _) => return Ok("now leaves its replicas to the autoscaler"),
            (StatusCode::CONFLICT, _) => {}
            (status, text) => bail!(problem(status, &text)),
        }
    }
    bail!("it was changed by others during each of {ATTEMPTS} attempts")
}

/// The merge patch for a Deployment, unless neither record has `replicas`.
fn patch(deployment: &Value) -> Option<Value> {
    let metadata = &deployment["metadata"];
    let mut changes = serde_json::Map::new();

    let mut managers = metadata["managedFields"].clone();
    for manager in managers.as_array_mut().into_iter().flatten() {
        // The autoscaler's operation is `Update`.
        if manager["operation"] == "Apply" {
            remove(manager, "/fieldsV1/f:spec", "f:replicas");
        }
    }
    if managers != metadata["managedFields"] {
        changes.insert("managedFields".into(), managers);
    }

    let applied = metadata["annotations"][LAST_APPLIED].as_str();
    if let Some(mut applied) = applied.and_then(|text| serde_json::from_str(text).ok())
        && remove(&mut applied, "/spec", "replicas")
    {
        let annotations = json!({ LAST_APPLIED: applied.to_string() });
        changes.insert("annotations".into(), annotations);
    }

    if changes.is_empty() {
        return None;
    }
    // The list of managers is replaced as a whole, so it must not have changed meanwhile.
    let version = metadata["resourceVersion"].clone();
    changes.insert("resourceVersion".into(), version);
    Some(json!({ "metadata": changes }))
}

/// Removes a key from the object at a JSON pointer. Returns whether it was there.
fn remove(value: &mut Value, pointer: &str, key: &str) -> bool {
    let object = value.pointer_mut(pointer).and_then(Value::as_object_mut);
    object.is_some_and(|object| object.remove(key).is_some())
}
