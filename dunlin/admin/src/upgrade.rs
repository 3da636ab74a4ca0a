//! `/admin/upgrade`: the formats of all processes, and the last step of an upgrade.

use admin_core::routes;
use admin_core::status::upgrade::Upgrade;
use apps_core::edit::Refusal;
use proto::format::Format;

use super::actions::ChangeRequest;
use super::parameters::Call;
use super::router::Routes;
use super::{Admin, NOT_A_NODE};

pub(super) fn add_to(router: &mut Routes) {
    router.json(&routes::UPGRADE, show);
    router.json(&routes::FINISH_UPGRADE, finish);
}

impl Admin {
    /// The format of the cluster, as this process knows it.
    pub(super) fn format(&self) -> Format {
        let of_node = self.tenants.as_ref().map(node::Tenants::format);
        let of_gateway = self.gateway_format.as_ref().map(|format| *format.borrow());
        of_node.or(of_gateway).unwrap_or_default()
    }
}

async fn show(call: Call) -> Result<Upgrade, Refusal> {
    call.admin.with_view(Upgrade::of).await.map_err(unavailable)
}

async fn finish(request: ChangeRequest) -> Result<Upgrade, Refusal> {
    let Some(tenants) = &request.call.admin.tenants else {
        return Err((404, NOT_A_NODE.into()));
    };
    // A request for a plan must not be carried out.
    if !request.body.is_empty() {
        let error = "this request takes no body; GET /admin/upgrade shows what it would do";
        return Err((400, error.into()));
    }
    let mut upgrade = request
        .call
        .admin
        .with_view(Upgrade::of)
        .await
        .map_err(unavailable)?;
    if let Some(why) = &upgrade.blocked {
        let error = format!(
            "the upgrade cannot be finished: {why}. Start these processes with this version, or remove them"
        );
        return Err((409, error));
    }
    if upgrade.is_pending() {
        tenants
            .raise_format(Format::LATEST)
            .await
            .map_err(unavailable)?;
        request.record(format!("raised the format to {}", Format::LATEST));
        upgrade.format = upgrade.latest;
    }
    Ok(upgrade)
}

fn unavailable(why: String) -> Refusal {
    (503, why)
}
