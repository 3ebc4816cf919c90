//! Troubles of an etcd that still runs: a full database, and a member that has diverged.

use crate::causes::Cause;
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::step::NODES;
use holdfast_api::etcdserverpb::{MemberRemoveRequest, MemberUpdateRequest};
use holdfast_tests::contents;
use holdfast_tests::workload::eventually;

impl Life {
    /// Both steps begin with a vault that has production's state.
    async fn settle(&mut self) -> Checked {
        self.end_rehearsal();
        self.back_up(0).await?;
        self.await_backups().await
    }

    pub(crate) async fn fill(&mut self, number: usize) -> Checked {
        self.settle().await?;
        self.causes.extend([Cause::Gap, Cause::Full]);
        self.production.fill(&mut self.model).await;
        if !number.is_multiple_of(2) {
            self.production.stop_agents().await;
            self.start_agents(&[number / 2 % NODES]).await;
        }
        self.await_backups().await?;
        if !self.succeed(&["reclaim", "--yes"]).await? {
            self.succeed(&["reclaim", "--yes", "--no-backup"]).await?;
        }
        self.production.write(&mut self.model, 1).await;
        Ok(())
    }

    pub(crate) async fn diverge(&mut self, number: usize) -> Checked {
        // The code that adds members does not log in.
        if self.model.states[self.production.state()].users.needs_login {
            return Ok(());
        }
        self.settle().await?;
        let ran = self.production.stop_agents().await;
        self.causes.insert(Cause::Diverged);
        // A single member's time limits are too short for a cluster.
        self.kill_etcd().await;
        let first = &mut self.production.etcd;
        first.flags().push("--election-timeout=3000".to_owned());
        first.boot().await;
        let (client, id, peer_urls) = (first.client(), first.id().await, vec![first.peer_url()]);
        let updated = client.cluster().member_update(MemberUpdateRequest { id, peer_urls }).await;
        updated.expect("a member takes its own URL");
        // A new member replays the whole raft log, without the defragmentations in between.
        first.flags().push("--quota-backend-bytes=1073741824".to_owned());
        let sound = first.add_member("sound", first.version(), &[]).await;
        // The bundled server would notice the skipped entries, and not start.
        let mut diverged = first.add_member("diverged", "3.6", &[&sound]).await;
        first.flags().pop();
        diverged.stop().await;
        self.production.write(&mut self.model, 1).await;
        diverged.skip_entries(self.production.etcd.status().await.raft_index);
        diverged.boot().await;
        self.production.write(&mut self.model, number).await;
        for (node, agent) in self.production.agents.iter().enumerate() {
            agent.configure(&self.site, &diverged.endpoint(), node);
        }
        self.start_agents(&ran).await;
        self.settle().await?;
        let doctor = self.holdfast(&["doctor"]).await;
        if !doctor.out.contains("the data of member diverged") {
            return fail("doctor does not name a diverged member", doctor.text);
        }
        self.production.stop_agents().await;
        for member in [diverged, sound] {
            let request = MemberRemoveRequest { id: member.id().await };
            eventually(async || client.cluster().member_remove(request).await).await;
            eventually(async || contents::revision(&client).await).await;
        }
        // Until the next write, etcd's WAL does not say that the last removal was committed.
        self.production.write(&mut self.model, 1).await;
        self.production.etcd.flags().pop();
        self.production.configure(&self.site);
        self.start_agents(&ran).await;
        self.back_up(0).await
    }
}
