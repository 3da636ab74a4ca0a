//! `/admin/support-bundle`: asks all processes to describe themselves, and packs the
//! [files](admin_core::console::bundle) as a `.tar.gz`.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_core::console::bundle::{self, Description, FOLDER};
use admin_core::routes;
use admin_core::wire::admin_request::AdminRequest;
use apps_core::edit::Refusal;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use proto::inspection::Question;
use runtime::conditions::is_quoting;
use serde_json::json;
use tokio::task::spawn_blocking;

use super::router::{EarlyResponse, Routes};
use super::{Admin, admin_requests, apps};

/// Maximum time for the replies of the other processes.
const REPLIES_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) fn add_to(router: &mut Routes) {
    router.other(&routes::SUPPORT_BUNDLE, download);
}

async fn download(State(admin): State<Admin>) -> Result<Response, EarlyResponse> {
    let Ok(_permit) = admin.admin_requests.bundling.try_acquire() else {
        return Err((
            503,
            "this process is making another bundle; try again".into(),
        )
            .into());
    };
    let (mut peers, mut incomplete) = (BTreeSet::from([admin_requests::own(&admin)]), None);
    let replies = async {
        let (nodes, gateways) = tokio::join!(
            admin_requests::peers(&admin, Question::Nodes),
            admin_requests::peers(&admin, Question::Gateways)
        );
        // A bundle is needed most when the cluster does not work.
        for known in [nodes, gateways] {
            match known {
                Ok(known) => peers.extend(known),
                Err((_, why)) => incomplete = Some(format!("not all processes are known: {why}")),
            }
        }
        admin_requests::ask_all(&admin, peers, AdminRequest::Describe, REPLIES_TIMEOUT).await
    };
    let (overview, (described, unanswered)) = tokio::join!(
        admin.with_view(|view| bundle::overview(view, is_quoting)),
        replies
    );
    if !admin.relay.is_connected() {
        incomplete = Some("not all processes are known: this one has lost NATS".into());
    }
    let headers = [
        ("content-type", "application/gzip".to_owned()),
        (
            "content-disposition",
            format!("attachment; filename=\"{FOLDER}.tar.gz\""),
        ),
        ("cache-control", "no-store".to_owned()),
        ("x-dunlin-unanswered", unanswered.len().to_string()),
    ];
    let packing = spawn_blocking(move || {
        let files = bundle::files(&overview, &described, unanswered, incomplete, is_quoting);
        pack(&files, overview.at / 1_000)
    });
    let archive = packing.await.map_err(failed)?.map_err(failed)?;
    Ok((headers, archive).into_response())
}

/// The part of this process. Thousands of apps take long, so the tasks of the server go on meanwhile.
pub(super) async fn describe(admin: &Admin) -> Result<Description, Refusal> {
    let admin = admin.clone();
    let describing = spawn_blocking(move || {
        let (mut process, not_ready) = (json!(admin.status), (admin.ready)().err());
        process["format"] = u8::from(admin.format()).into();
        process["not_ready"] = json!(not_ready);
        let apps = apps::listing(&admin).unwrap_or_default().apps;
        let description = Description {
            process,
            conditions: runtime::conditions::current(),
            configuration: json!(admin.admin_requests.configuration.get()),
            apps: apps.iter().map(|app| json!(app)).collect(),
            metrics: admin
                .exporter
                .text(not_ready.is_none(), crate::telemetry::Shards::Shown),
        };
        description.redacted(is_quoting)
    });
    describing.await.map_err(failed)
}

fn pack(files: &[(String, String)], unix_s: u64) -> std::io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (path, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(unix_s);
        archive.append_data(&mut header, format!("{FOLDER}/{path}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()
}

fn failed(error: impl std::fmt::Display) -> Refusal {
    (500, format!("could not make the bundle: {error}"))
}
