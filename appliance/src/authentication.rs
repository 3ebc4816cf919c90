//! Switches authentication on for `run.rootPasswordFile`.

use crate::settings::Settings;
use anyhow::ensure;
use holdfast_agent::config::EtcdConfig;
use holdfast_agent::etcd::survey::connect;
use holdfast_api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserGrantRoleRequest,
};
use holdfast_core::auth::password::SALT_LEN;
use holdfast_restore::recover::stopped::enable_authentication;
use std::path::Path;
use zeroize::Zeroizing;

fn read_password(file: &Path) -> anyhow::Result<Zeroizing<String>> {
    let password = holdfast_agent::etcd::survey::read_password(file)?;
    ensure!(!password.is_empty(), "{} is empty", file.display());
    Ok(password)
}

/// For the first member of a new cluster, which then takes no anonymous request.
pub(crate) fn enable_in_files(settings: &Settings, dir: &Path) -> anyhow::Result<()> {
    let Some(file) = &settings.agent.run.root_password_file else { return Ok(()) };
    let mut salt = [0; SALT_LEN];
    getrandom::fill(&mut salt)?;
    let password = read_password(file)?;
    Ok(enable_authentication(dir, password.as_bytes(), (settings.server.bcrypt_cost, salt))?)
}

/// For a cluster that runs already. Each call can be repeated, also by several members at once.
pub(crate) async fn enable(etcd: &EtcdConfig, password_file: &Path) -> anyhow::Result<()> {
    let text = read_password(password_file)?;
    let (root, password) = (|| b"root".to_vec(), text.as_str());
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
