//! A vault that is put back from an older copy. The first node has seen a newer commit.

use crate::causes::Cause;
use crate::failure::Checked;
use crate::life::Life;
use crate::reads::Way;
use crate::restores::{Choice, Point};
use crate::site;
use std::process::Command;

impl Life {
    /// With an odd number the replica goes back too, so that only the node knows better. In the
    /// end the operator finds the original stores, or accepts the older ones.
    pub(crate) async fn roll_back(&mut self, number: usize) -> Checked {
        self.end_rehearsal();
        let ran = self.production.stop_agents().await;
        self.is_logging = false;
        self.back_up(0).await?;
        let stores: Vec<usize> = (0..self.site.stores.len().min(1 + number % 2)).collect();
        for store in &stores {
            let (folder, copy) = (self.site.folder_of(*store), self.copy_of(*store));
            site::remove(&copy);
            holdfast_peers::run(Command::new("cp").arg("-a").args(folder).arg(copy));
        }
        self.production.write(&mut self.model, 2).await;
        self.back_up(0).await?;
        self.swap_with_copies(&stores);
        self.causes.insert(Cause::Promotion);
        let (way, is_promised) = (Way::any(number / 2), !self.has(Cause::Loss));
        self.ask(way, &Choice { store: 0, point: Point::Newest(None), is_promised }).await?;
        if let Some(&(number, revision)) = self.snapshots(0).await?.last() {
            let point = Point::Snapshot { number, revision };
            self.ask(way, &Choice { store: 0, point, is_promised }).await?;
        }
        let backup = self.production.agents[0].once(&self.site, &[]).await;
        self.check_success(&backup, "the vault was rolled back", "")?;
        match (number / 12).is_multiple_of(2) {
            true => self.swap_with_copies(&stores),
            false => self.accept_fork().await?,
        }
        self.back_up(0).await?;
        self.start_agents(&ran).await;
        Ok(())
    }

    fn copy_of(&self, store: usize) -> String {
        self.site.path(&format!("copy{store}"))
    }

    fn swap_with_copies(&self, stores: &[usize]) {
        for store in stores {
            let folder = self.site.folder_of(*store).expect("the store exists");
            let (copy, spare) = (self.copy_of(*store), self.site.path("spare"));
            self.site.note(&format!("  {} changes places with its copy", folder.display()));
            let swapped = std::fs::rename(&folder, &spare)
                .and_then(|()| std::fs::rename(&copy, &folder))
                .and_then(|()| std::fs::rename(&spare, &copy));
            swapped.expect("the folder is ours");
        }
    }
}
