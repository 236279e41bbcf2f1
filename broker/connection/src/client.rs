//! Finds out which client a connection belongs to, and keeps it in the broker's registry.

use lockgate_auth::Proof;
use lockgate_common::display::printable;
use lockgate_protocol::EncodedRequest;
use lockgate_protocol::api_versions::client_software;
use lockgate_services::clients::registry::Removal;

use super::Connection;

/// A client id can have 32 KiB.
const MAX_NAME_CHARACTERS: usize = 128;

impl<T> Connection<T> {
    /// Takes the client id from the first request, and the name of the client's software from the first request that
    /// has one. Both are part of the registry's key, so the connection is registered again.
    pub(super) fn identify(&mut self, request: &EncodedRequest) {
        let software = if self.client.software.is_empty() { client_software(request) } else { None };
        if self.has_client_id && software.is_none() {
            return;
        }

        self.has_client_id = true;
        self.unregister(Removal::Renamed);
        self.client.client_id = printable(request.client_id.as_deref().unwrap_or_default(), MAX_NAME_CHARACTERS);
        self.client.software = printable(&software.unwrap_or_default(), MAX_NAME_CHARACTERS);
        self.register();
    }

    /// Adds the connection to the registry if it has a principal. Unauthenticated clients must not be able to fill it.
    pub(super) fn register(&mut self) {
        if !self.client.principal.is_empty() {
            self.client.address = self.info.host.to_string();
            self.activity = self.services.clients.registry.add(&self.client, self.id, self.stop.clone());
            self.register_password();
        }
    }

    /// Tells the registry the password of the latest login, which a reauthentication may change.
    pub(super) fn register_password(&self) {
        if let Some(session) = self.authentication.session()
            && let Some(password) = session.principal.proof().and_then(Proof::password)
        {
            self.services.clients.registry.note_password(&self.client, self.id, password);
        }
    }

    fn unregister(&self, removal: Removal) {
        self.services.clients.registry.remove(&self.client, self.id, removal);
    }
}

impl<T> Drop for Connection<T> {
    fn drop(&mut self) {
        self.unregister(Removal::Closed);
    }
}
