//! Finds out which client a connection belongs to, and keeps it in the broker's registry.

use lockgate_common::display::printable;
use lockgate_protocol::EncodedRequest;
use lockgate_protocol::api_versions::client_software;

use super::Connection;

/// Names are cut at this length, because a client id can have 32 KiB.
const NAME_CHARACTERS: usize = 128;

impl<T> Connection<T> {
    /// Takes the client id from the first request, and the software from the first one that has it.
    pub(super) fn identify(&mut self, request: &EncodedRequest) {
        let software = if self.client.software.is_empty() { client_software(request) } else { None };
        if self.is_identified && software.is_none() {
            return;
        }

        self.is_identified = true;
        let is_renamed = true;
        self.services.clients.registry.remove(&self.client, self.id, is_renamed);
        self.client.client_id = printable(request.client_id.as_deref().unwrap_or_default(), NAME_CHARACTERS);
        self.client.software = printable(&software.unwrap_or_default(), NAME_CHARACTERS);
        self.register();
    }

    /// Connections are registered once they have a principal, so that strangers cannot fill the registry.
    pub(super) fn register(&mut self) {
        if !self.client.principal.is_empty() {
            self.client.address = self.info.host.to_string();
            self.activity = self.services.clients.registry.add(&self.client, self.id, self.stop.clone());
        }
    }
}

impl<T> Drop for Connection<T> {
    fn drop(&mut self) {
        let is_renamed = false;
        self.services.clients.registry.remove(&self.client, self.id, is_renamed);
    }
}
