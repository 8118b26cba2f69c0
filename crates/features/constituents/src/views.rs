//! Caches the policy-filtered views of one object version while it is matched against many accounts.

use std::collections::HashMap;
use std::sync::Arc;

use cresset_gateway::accounts::Account;
use cresset_hub::access::{
    AccessService, AuthorisedView, CarriedMarkings, ObjectHandle, OutputTarget, Principal, ReadGrant, Reader,
};
use cresset_interop::assets::{Asset, Assets};
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::object::cti::ObjectKind;
use cresset_provenance::StoreError;

use crate::reason::AssetMatchReason;
use crate::subjects::{FORMATS, ObjectAssetIndex};

/// The kind of output that policy is asked to allow for constituents' feeds and notifications.
pub(crate) const OUTPUT: OutputTarget = OutputTarget::outside(ExportSurface::Feed, CarriedMarkings::Exercise);

/// Asset matches, shared between accounts that registered the same product.
pub(crate) type Reasons = Vec<Arc<AssetMatchReason>>;

/// Shares work between accounts: policy runs once per kind of client, and accounts that see the same parts share one decryption.
pub(crate) struct ObjectViewCache<'a> {
    access: &'a AccessService,
    handle: &'a ObjectHandle,
    is_current: bool,
    by_client: HashMap<(Client, OutputTarget), Option<u64>>,
    /// Keyed by the digest of the access grant, which identifies the visible parts of the object.
    subjects: HashMap<u64, Arc<ObjectAssetIndex>>,
    products: HashMap<(u64, String), Reasons>,
    alive: Arc<()>,
}

impl<'a> ObjectViewCache<'a> {
    pub(crate) fn new(access: &'a AccessService, handle: &'a ObjectHandle, is_current: bool) -> Self {
        let by_client = HashMap::new();
        let subjects = HashMap::new();
        Self { access, handle, is_current, by_client, subjects, products: HashMap::new(), alive: Arc::default() }
    }

    /// Returns the hosts and products that policy shows to `who`, before asset filtering.
    pub(crate) fn subjects(
        &mut self,
        who: &Principal,
        output: OutputTarget,
    ) -> Result<Option<Arc<ObjectAssetIndex>>, StoreError> {
        Ok(self.open(who, output)?.and_then(|digest| self.subjects.get(&digest).cloned()))
    }

    /// Matches `assets` against the view that policy shows to `who`.
    pub(crate) fn reasons(
        &mut self,
        who: &Principal,
        output: OutputTarget,
        assets: &Assets,
    ) -> Result<Reasons, StoreError> {
        let opened = self.open(who, output)?.and_then(|digest| Some((digest, self.subjects.get(&digest)?)));
        let Some((digest, subjects)) = opened else { return Ok(Vec::new()) };
        let Some(advisory) = &subjects.advisory else {
            return Ok(subjects.hosts_inside(assets).into_iter().map(Arc::new).collect());
        };
        let mut reasons = Vec::new();
        for asset in assets.entries() {
            let Asset::Product(text) = asset else { continue };
            let judge = || advisory.reasons(text).into_iter().map(Arc::new).collect();
            reasons.extend(self.products.entry((digest, text.clone())).or_insert_with(judge).iter().cloned());
        }
        reasons.sort_by_key(|reason| reason.status);
        Ok(reasons)
    }

    /// Returns the matches that the account may read itself. Filtering by assets never hides a unit about the account's own hosts,
    /// but can hide a whole object of telemetry or victim data. Only such objects are checked again with the account's `Reader`.
    pub(crate) fn own_reasons(&mut self, account: &Account) -> Result<Reasons, StoreError> {
        let (Some(assets), principal) = (account.assets.as_deref(), account.principal()) else { return Ok(Vec::new()) };
        let mut reasons = self.reasons(&principal, OUTPUT, assets)?;
        if !reasons.is_empty() && self.subjects(&principal, OUTPUT)?.is_some_and(|subjects| subjects.is_personal) {
            let grant = self.grant(&self.reader(principal, OUTPUT))?;
            reasons.retain(|_| grant.is_some());
        }
        Ok(reasons)
    }

    fn grant(&self, reader: &Reader<'_>) -> Result<Option<ReadGrant>, StoreError> {
        if self.is_current { Ok(reader.visibility(self.handle)?.grant()) } else { reader.superseded_grant(self.handle) }
    }

    fn reader(&self, principal: Principal, output: OutputTarget) -> Reader<'a> {
        self.access.reader(principal, output, Arc::downgrade(&self.alive)).without_red()
    }

    /// Loads the view for `who`, and returns its key in `self.subjects`, or `None` if nothing is visible.
    fn open(&mut self, who: &Principal, output: OutputTarget) -> Result<Option<u64>, StoreError> {
        let client = (who.client.clone(), output);
        if let Some(known) = self.by_client.get(&client) {
            return Ok(*known);
        }
        let reader = self.reader(who.clone(), output).ignoring_assets();
        let handle = self.handle;
        let is_matched = handle.media_type().is_some_and(|format| FORMATS.contains(&format));
        let grant = if is_matched { self.grant(&reader)? } else { None };
        let digest = grant.map(|grant| grant.digest());
        if let Some(digest) = digest.filter(|digest| !self.subjects.contains_key(digest)) {
            let read = |shown: AuthorisedView| {
                let mut subjects = ObjectAssetIndex::of(self.access.formats(), shown.view());
                subjects.is_personal |= shown.grant().kind() == ObjectKind::Telemetry;
                subjects
            };
            let subjects = match self.is_current {
                true => reader.derive(handle, |shown| Some(read(shown)))?,
                false => reader.open_superseded(handle)?.map(read).map(Arc::new),
            };
            self.subjects.insert(digest, subjects.unwrap_or_default());
        }
        self.by_client.insert(client, digest);
        Ok(digest)
    }
}
