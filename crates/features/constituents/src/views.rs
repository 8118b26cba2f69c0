//! Caches the policy-filtered views of one object version while it is matched against many accounts.

use std::collections::HashMap;
use std::sync::Arc;

use cresset_gateway::accounts::Account;
use cresset_hub::access::{
    AccessService, CarriedMarkings, Extract, ObjectHandle, OutputTarget, Principal, ReadGrant, Reader,
};
use cresset_interop::assets::{Asset, Assets};
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::object::cti::ObjectKind;
use cresset_provenance::StoreError;

use crate::exploited::ExploitedProducts;
use crate::hosts::HostsExtract;
use crate::product::RegisteredProduct;
use crate::reason::{AssetMatchReason, AssetMatchStatus};
use crate::subjects::ObjectAssetIndex;

/// The kind of output that policy is asked to allow for constituents' feeds and notifications.
pub(crate) const OUTPUT: OutputTarget = OutputTarget::outside(ExportSurface::Feed, CarriedMarkings::Exercise);

/// Asset matches, shared between accounts that registered the same product.
pub(crate) type Reasons = Vec<Arc<AssetMatchReason>>;

/// Shares work between accounts: policy runs once per kind of client, and accounts that see the same parts share one decryption.
pub(crate) struct ObjectViewCache<'a> {
    access: &'a AccessService,
    exploited: &'a ExploitedProducts,
    handle: &'a ObjectHandle,
    is_current: bool,
    by_client: HashMap<(Client, OutputTarget), Option<u64>>,
    /// Keyed by the digest of the access grant, which identifies the visible parts of the object.
    subjects: HashMap<u64, Arc<ObjectAssetIndex>>,
    products: HashMap<(u64, String), Reasons>,
    alive: Arc<()>,
}

impl<'a> ObjectViewCache<'a> {
    pub(crate) fn new(
        access: &'a AccessService,
        exploited: &'a ExploitedProducts,
        handle: &'a ObjectHandle,
        is_current: bool,
    ) -> Self {
        let by_client = HashMap::new();
        let subjects = HashMap::new();
        Self {
            access,
            exploited,
            handle,
            is_current,
            by_client,
            subjects,
            products: HashMap::new(),
            alive: Arc::default(),
        }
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
        let exploited = self.exploited;
        let mut reasons: Reasons = subjects.hosts_inside(assets).into_iter().map(Arc::new).collect();
        if subjects.advisory.is_none() && subjects.vulnerabilities.is_empty() {
            return Ok(reasons);
        }
        for asset in assets.entries() {
            let Asset::Product(text) = asset else { continue };
            let judge = || {
                let found = match &subjects.advisory {
                    Some(advisory) => RegisteredProduct::read(text).map(|it| advisory.reasons(text, &it)),
                    None => Some(exploited.lent(text, &subjects.vulnerabilities)),
                };
                found.into_iter().flatten().map(Arc::new).collect()
            };
            reasons.extend(self.products.entry((digest, text.clone())).or_insert_with(judge).iter().cloned());
        }
        // Hosts keep the object's order, and precede products.
        reasons.sort_by_key(|reason| reason.status.max(AssetMatchStatus::Listed));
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
        self.access.reader(principal, output, Arc::downgrade(&self.alive))
    }

    /// Loads the view for `who`, and returns its key in `self.subjects`, or `None` if nothing is visible.
    fn open(&mut self, who: &Principal, output: OutputTarget) -> Result<Option<u64>, StoreError> {
        let client = (who.client.clone(), output);
        if let Some(known) = self.by_client.get(&client) {
            return Ok(*known);
        }
        let reader = self.reader(who.clone(), output).ignoring_assets();
        let is_matched = self.handle.media_type().is_some_and(|it| it == CSAF_MEDIA_TYPE || HostsExtract::covers(it));
        let grant = if is_matched { self.grant(&reader)? } else { None };
        let digest = grant.as_ref().map(ReadGrant::digest);
        if let Some((grant, digest)) = grant.zip(digest).filter(|(_, digest)| !self.subjects.contains_key(digest)) {
            let subjects = self.index(&reader, &grant)?;
            self.subjects.insert(digest, subjects.unwrap_or_default());
        }
        self.by_client.insert(client, digest);
        Ok(digest)
    }

    fn index(&self, reader: &Reader<'_>, grant: &ReadGrant) -> Result<Option<Arc<ObjectAssetIndex>>, StoreError> {
        if let Some(known) = reader.memoised(grant) {
            return Ok(Some(known));
        }
        // Each read decides anew, and an embargo may end in between. The result belongs to the grant of its own read.
        let read = if self.handle.media_type() == Some(CSAF_MEDIA_TYPE) {
            let shown = reader.open_uncached(self.handle)?;
            shown.map(|it| (ObjectAssetIndex::of_advisory(self.access.formats(), it.view()), it.grant().digest()))
        } else {
            let found = reader.extract::<HostsExtract>(self.handle)?;
            found.map(|it| (ObjectAssetIndex::of_hosts(it.rows), it.grant.digest()))
        };
        let Some((mut index, digest)) = read else { return Ok(None) };
        index.is_personal |= grant.kind() == ObjectKind::Telemetry;
        let is_cached = self.is_current && digest == grant.digest();
        Ok(Some(if is_cached { reader.memoise(grant, || index) } else { Arc::new(index) }))
    }
}
