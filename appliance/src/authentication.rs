//! Switches authentication on for `run.rootPasswordFile`. Each call can be repeated, also by
//! several members at once.

use anyhow::{Context, ensure};
use holdfast_agent::config::EtcdConfig;
use holdfast_agent::etcd::survey::connect;
use holdfast_api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserGrantRoleRequest,
};
use std::path::Path;
use zeroize::Zeroizing;

pub(crate) async fn enable(etcd: &EtcdConfig, password_file: &Path) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(password_file).map(Zeroizing::new);
    let text = text.with_context(|| format!("cannot read {}", password_file.display()))?;
    let (root, password) = (|| b"root".to_vec(), text.trim_end_matches(['\r', '\n']));
    ensure!(!password.is_empty(), "{} is empty", password_file.display());
    let client = connect(etcd)?;
    let mut auth = client.auth();
    let add = AuthUserAddRequest { name: root(), password: password.into(), ..Default::default() };
    match auth.user_add(add).await {
        Err(status) if status.message().ends_with("already exists") => {
            let change = AuthUserChangePasswordRequest {
                name: root(),
                password: password.into(),
                ..Default::default()
            };
            client.check("UserChangePassword", auth.user_change_password(change).await)?;
        }
        answer => _ = client.check("UserAdd", answer)?,
    }
    match auth.role_add(AuthRoleAddRequest { name: root() }).await {
        Err(status) if status.message().ends_with("already exists") => {}
        answer => _ = client.check("RoleAdd", answer)?,
    }
    let grant = AuthUserGrantRoleRequest { user: root(), role: root() };
    client.check("UserGrantRole", auth.user_grant_role(grant).await)?;
    client.check("AuthEnable", auth.auth_enable(AuthEnableRequest {}).await)?;
    tracing::info!("Switched authentication on.");
    Ok(())
}
