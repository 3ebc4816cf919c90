//! etcd's users. Only snapshots have them, so a state from the log may have had others.

use crate::causes::Cause;
use crate::failure::Checked;
use crate::life::Life;
use holdfast_api::client::{Client, ClientError};
use holdfast_api::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
};
use holdfast_tests::accounts::Accounts;
use holdfast_tests::seed::ROOT;
use holdfast_tests::workload::eventually;
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Users {
    names: BTreeSet<String>,
    pub(crate) needs_login: bool,
}

impl Users {
    pub(crate) async fn read(client: &Client) -> Users {
        let accounts = eventually(async || Accounts::read(client).await).await;
        let names = accounts.users.keys().map(|name| String::from_utf8_lossy(name).into_owned());
        Users { names: names.collect(), needs_login: accounts.auth_enabled }
    }

    /// Switches authentication on or off.
    async fn switch_login(&self, client: &Client) -> Result<(), ClientError> {
        if self.needs_login {
            let answer = client.auth().auth_disable(AuthDisableRequest {}).await;
            return client.check("AuthDisable", answer).map(drop);
        }
        if !self.names.contains(ROOT.0) {
            add_user(client, ROOT.0).await?;
            let request = AuthUserGrantRoleRequest { user: ROOT.0.into(), role: "root".into() };
            client.check("UserGrantRole", client.auth().user_grant_role(request).await)?;
        }
        client.check("AuthEnable", client.auth().auth_enable(AuthEnableRequest {}).await).map(drop)
    }
}

async fn add_user(client: &Client, name: &str) -> Result<(), ClientError> {
    let request =
        AuthUserAddRequest { name: name.into(), password: ROOT.1.into(), ..Default::default() };
    client.check("UserAdd", client.auth().user_add(request).await).map(drop)
}

impl Life {
    /// Changes the users between two snapshots, and asks for a time after the change.
    pub(crate) async fn change_users(&mut self, number: usize) -> Checked {
        self.follow().await?;
        self.causes.insert(Cause::Users);
        self.has_stored_users = false;
        let (before, from_ms) = (self.production.state(), self.model.now_ms());
        let client = &self.production.client;
        let changed = match number.is_multiple_of(3) {
            true => add_user(client, &format!("user{before}")).await,
            false => self.model.states[before].users.switch_login(client).await,
        };
        changed.expect("etcd changes its users");
        let users = Users::read(client).await;
        self.site.note(&format!("  {users:?}"));
        let state = self.model.add(before, self.model.states[before].contents.clone(), from_ms);
        self.model.states[state].users = users;
        self.production.states.push(state);
        self.write_logged().await?;
        let moment = self.note_moment();
        self.production.write(&mut self.model, 1).await;
        self.back_up(0).await?;
        self.has_stored_users = true;
        self.ask_for_time(moment, number / 3).await
    }
}
