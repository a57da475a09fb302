//! Enforces the `rpc_users` setting: identifies the Unix user behind each client, and decides whether that user may
//! control the agent or only read.

use super::socket::SessionSocket;
use crate::model::Text;
use crate::rpc::server::ClientUser;
use crate::system::accounts::{Accounts, may_be_unmapped};
use crate::system::socket_owner::TcpOwners;

#[derive(Debug, Default)]
pub(super) struct Users {
    /// Users and groups that may send commands. If all may, a client's user is looked up only to record who started a
    /// `serf run` job.
    pub(super) allowed: Option<Vec<String>>,
    owners: TcpOwners,
}

impl Users {
    fn find_uid(&mut self, socket: &dyn SessionSocket) -> Option<u32> {
        socket.owner(&mut self.owners).filter(|uid| !may_be_unmapped(*uid))
    }

    /// Returns the user name of a client, to record who started a `serf run` job. Works whether or not `rpc_users` is
    /// set.
    pub(super) fn find_name(&mut self, socket: &dyn SessionSocket) -> Option<Text> {
        let uid = self.find_uid(socket)?;
        Some(Accounts::read().user_name(uid).into())
    }

    pub(super) fn identify(&mut self, socket: &dyn SessionSocket) -> Option<ClientUser> {
        self.allowed.as_ref()?;
        Some(match self.find_uid(socket) {
            None => ClientUser { name: None, may_command: false },
            Some(0) => ClientUser { name: Some("root".into()), may_command: true },
            Some(uid) => {
                // Read the user and group files again for each client, so that group changes take effect without a
                // reload.
                let accounts = Accounts::read();
                let may_command = uid == rustix::process::geteuid().as_raw()
                    || self.allowed.iter().flatten().any(|name| accounts.includes(name, uid) == Some(true));
                ClientUser { name: Some(accounts.user_name(uid).into()), may_command }
            }
        })
    }
}
