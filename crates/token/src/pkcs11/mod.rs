//! Keys on a PKCS#11 token.

pub mod examine;
pub(crate) mod fault;
pub mod init;
mod keys;
mod login;
mod module;
mod profile;
mod recovery;
mod wrapping;

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA384, digest};
use cresset_protocol::membership::roster::PqCustody;
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::slot::Slot;
use minicbor::{CborLen, Decode, Encode};
use zeroize::Zeroizing;

use crate::error::{KeyStoreError, Result};
use crate::file::{KeyFiles, wrong_kind_error};
use crate::keystore::{self, KeyKind, KeyName, KeyStore};
use crate::pin::Pin;
use crate::settings::Pkcs11Config;
use crate::software::{SoftwareKey, check_wrap_lengths};
use fault::{AttemptError, AttemptResult};
use keys::{KeyCache, SOFTWARE_KEYS};
use login::{Login, check_token_present, find_token_slot};
use module::{Module, ModuleGuard};
use profile::{DeviceProfile, MlDsaUse, WrappingChoice};
use recovery::Token;
use wrapping::{WrapMethod, WrappedSecret, WrappingKey, WrappingSecret};

pub use self::wrapping::{check_secret_outside, wrapping_method};

/// A token. Several stores of one process may use tokens of the same module; each token should have one store.
pub struct Pkcs11KeyStore {
    token: Token,
    profile: DeviceProfile,
    sessions: u16,
    abilities: TokenCapabilities,
    /// ML-DSA keys in files, wrapped by the token. They stay in use when a firmware update brings ML-DSA to the token.
    wrapped_keys: Option<KeyFiles>,
    ecdh_secret: Option<WrappingSecret>,
}

/// Whether the token reports a wrong PIN since the last successful login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, CborLen)]
pub(crate) enum FailedTries {
    #[n(0)]
    Clear,
    #[n(1)]
    Counted,
}

impl Pkcs11KeyStore {
    /// Opens the hardware token that holds the hub's keys: loads the vendor's PKCS#11 library (the module), finds the
    /// token and logs in once.
    ///
    /// # Errors
    /// [`KeyStoreError::Module`], [`KeyStoreError::NoToken`], [`KeyStoreError::PinRefused`], or any error of the token.
    pub fn open(config: &Pkcs11Config, pin: Pin) -> Result<Self> {
        let module = Module::load(&config.module, config.profile.as_deref())?;

        // Devices differ. Choose the profile with the settings for this one, and ask which algorithms it has.
        let (profile, abilities) =
            detect_profile_and_capabilities(&module.lock_shared(), config).map_err(AttemptError::into_error)?;
        if !profile.tested {
            tracing::warn!(
                profile = profile.name,
                "Cresset has not been tested with this kind of token; run `cresset-pki token doctor` before you rely on it"
            );
        }

        // A token without AES encrypts secrets by ECDH instead, which needs this additional secret.
        let ecdh_secret = WrappingSecret::read(config, &profile)?;

        // Set up the login and the pool of sessions. The PIN is not sent yet.
        let login = Login::new(config.token.clone(), pin, profile.login);
        let sessions = config.sessions.unwrap_or(profile.sessions);
        let token = Token::new(module, login, sessions, KeyCache::new(&profile));

        // An empty operation forces the login, so that a wrong PIN is reported now.
        token.run_once(|_| Ok(()))?;

        // If the token lacks the post-quantum algorithm ML-DSA, those keys live in files that a token key encrypts
        // (wraps). Such files stay in use even if the token has gained ML-DSA since.
        let wrapped_keys = match &config.software_keys {
            Some(directory) if !abilities.ml_dsa || has_wrapped_keys(&token, directory)? => {
                Some(KeyFiles::open(directory)?)
            }
            _ => None,
        };

        Ok(Self { token, profile, sessions, abilities, wrapped_keys, ecdh_secret })
    }

    /// Checks the module and token without logging in, and returns whether the token reports failed logins.
    pub(crate) fn check_without_login(config: &Pkcs11Config) -> Result<FailedTries> {
        let module = Module::load(&config.module, config.profile.as_deref())?;
        let entered = module.lock_shared();
        let check = || {
            let (profile, _) = detect_profile_and_capabilities(&entered, config)?;
            WrappingSecret::read(config, &profile)?;
            let slot = find_token_slot(&entered, &config.token)?;

            // A module may first reach its device for a session. If that hangs while the device restarts, it must do so
            // now, when trying again is safe. An error recurs before the login, and is reported there.
            drop(entered.pkcs11().open_rw_session(slot));

            let token = entered.pkcs11().get_token_info(slot)?;
            if token.user_pin_locked() || token.user_pin_final_try() {
                return Err(AttemptError::Final(KeyStoreError::PinLocked));
            }
            Ok(if token.user_pin_count_low() { FailedTries::Counted } else { FailedTries::Clear })
        };
        check().map_err(AttemptError::into_error)
    }

    /// Maximum number of concurrent operations.
    pub(crate) fn max_sessions(&self) -> u16 {
        self.sessions
    }

    fn generate_key_on_token(&self, name: &KeyName, kind: KeyKind) -> Result<()> {
        if let Some(files) = &self.wrapped_keys
            && files.contains(name)?
        {
            return Err(KeyStoreError::AlreadyExists { name: name.as_str().to_owned() });
        }
        self.token.run_and_record_health(|call| call.generate_and_check_key(name, kind, &self.profile))
    }

    /// Generates an ML-DSA key: on the token if it can, or else in a file that a key of the token encrypts.
    fn generate_ml_dsa_key(&self, name: &KeyName, kind: KeyKind) -> Result<()> {
        if self.abilities.ml_dsa {
            return self.generate_key_on_token(name, kind);
        }
        let Some(files) = &self.wrapped_keys else { return Err(no_ml_dsa_error()) };
        self.check_name_is_free(name, kind)?;

        // One wrapping key protects all files. It is generated on first use.
        let wrapping_key = software_wrapping_key_name()?;
        match self.generate_wrapping(&wrapping_key) {
            Ok(()) | Err(KeyStoreError::AlreadyExists { .. }) => {}
            Err(error) => return Err(error),
        }

        let context = key_wrapping_context(name, kind);
        files.generate_and_store_key(name, kind, |secret| {
            self.wrap(&wrapping_key, &context, &secret).map(Zeroizing::new)
        })
    }

    /// Fails if the token has a key of any kind with this name, because files and token share their key names.
    fn check_name_is_free(&self, name: &KeyName, kind: KeyKind) -> Result<()> {
        self.token.run_and_record_health(|call| match call.get_or_load_key(name, kind) {
            Err(AttemptError::Final(KeyStoreError::NotFound { .. })) => Ok(()),
            Ok(_) | Err(AttemptError::Final(_)) => {
                Err(AttemptError::Final(KeyStoreError::AlreadyExists { name: name.as_str().to_owned() }))
            }
            Err(fault) => Err(fault),
        })
    }

    /// The wrapped key in memory, or `None` when the key must be looked for on the token.
    fn load_wrapped_key(&self, name: &KeyName, kind: KeyKind) -> Result<Option<Arc<SoftwareKey>>> {
        match &self.wrapped_keys {
            None if self.abilities.ml_dsa => Ok(None),
            None => Err(no_ml_dsa_error()),
            Some(files) if self.abilities.ml_dsa && !files.contains(name)? => Ok(None),
            Some(files) => {
                let wrapper = software_wrapping_key_name()?;
                let unseal =
                    |content: Zeroizing<Vec<u8>>| self.unwrap(&wrapper, &key_wrapping_context(name, kind), &content);
                files.load_key(name, kind, unseal).map(Some)
            }
        }
    }

    fn wrap_with_supported_method(&self, name: &KeyName, context: &[u8], secret: &[u8]) -> Result<Vec<u8>> {
        check_wrap_lengths(context, secret)?;
        let is_unsupported = Cell::new(false);

        // Each method gets a call of its own, because a failure can leave an operation active in the session.
        let wrap = |method: WrapMethod| {
            self.token.run_and_record_health(|call| {
                let wrapped =
                    WrappingKey::find(call, name, self.ecdh_secret.as_ref())?.wrap_and_verify(method, context, secret);
                wrapped.inspect_err(|fault| is_unsupported.set(fault.is_unsupported()))
            })
        };

        if self.profile.wrapping == WrappingChoice::Automatic && !self.abilities.needs_derived_keys {
            let wrapped = wrap(WrapMethod::Gcm(self.profile.gcm_nonce));
            if !is_unsupported.get() {
                return wrapped;
            }
        }
        wrap(WrapMethod::DerivedKey)
    }

    fn sign_p384_and_verify(&self, name: &KeyName, message: &[u8]) -> Result<Vec<u8>> {
        // Hashed here because SoftHSM has no CKM_ECDSA_SHA384.
        let hash = digest(&SHA384, message);
        let (public, raw) = self.token.run_and_record_health(|call| {
            let key = call.get_or_load_key(name, KeyKind::P384)?;
            Ok((key.public, call.session.sign(&Mechanism::Ecdsa, key.handle, hash.as_ref())?))
        })?;
        let public = public.to_bytes().ok_or_else(|| wrong_kind_error(name, KeyKind::P384))?;
        keystore::verify_signature(name, KeyKind::P384, &public, message, &raw)
    }

    fn sign_with_ml_dsa(&self, name: &KeyName, kind: KeyKind, message: &[u8]) -> Result<Vec<u8>> {
        if let Some(key) = self.load_wrapped_key(name, kind)? {
            return key.sign(message).ok_or_else(|| wrong_kind_error(name, kind))?;
        }
        self.token.run_and_record_health(|call| {
            Ok(call.session.sign(
                &self.profile.ml_dsa_signing_mechanism(),
                call.get_or_load_key(name, kind)?.handle,
                message,
            )?)
        })
    }
}

/// The profile, and what the token can do under it.
fn detect_profile_and_capabilities(
    entered: &ModuleGuard<'_>,
    config: &Pkcs11Config,
) -> AttemptResult<(DeviceProfile, TokenCapabilities)> {
    let profile = select_profile(entered, config.profile.as_deref())?;
    let slot = find_token_slot(entered, &config.token)?;
    check_token_present(entered, slot)?;
    let abilities = TokenCapabilities::detect(entered, slot, &profile)?;
    Ok((profile, abilities))
}

/// Whether the directory holds keys that this token wrapped before it had ML-DSA. Files restored from another token do not count.
fn has_wrapped_keys(token: &Token, directory: &Path) -> Result<bool> {
    let wrapper = software_wrapping_key_name()?;
    match token.run_once(|call| call.get_or_load_key(&wrapper, KeyKind::Wrapping)) {
        Ok(_) => KeyFiles::has_keys_in(directory),
        Err(KeyStoreError::NotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// The named profile, or the one for the module's manufacturer.
fn select_profile(entered: &ModuleGuard<'_>, name: Option<&str>) -> AttemptResult<DeviceProfile> {
    Ok(match name {
        Some(name) => DeviceProfile::load(name)?,
        None => DeviceProfile::for_manufacturer(entered.pkcs11().get_library_info()?.manufacturer_id())?,
    })
}

fn software_wrapping_key_name() -> Result<KeyName> {
    KeyName::new(SOFTWARE_KEYS)
}

/// Binds a wrapped key to its name and kind, so that files cannot be exchanged.
fn key_wrapping_context(name: &KeyName, kind: KeyKind) -> Vec<u8> {
    format!("{} {}", kind.as_str(), name.as_str()).into_bytes()
}

fn no_ml_dsa_error() -> KeyStoreError {
    KeyStoreError::Unsupported { what: "ML-DSA; set `software_keys` to a directory for wrapped ML-DSA keys" }
}

impl KeyStore for Pkcs11KeyStore {
    fn pq_custody(&self) -> PqCustody {
        // Report software custody as long as any ML-DSA key is still in a file.
        if self.abilities.ml_dsa && self.wrapped_keys.is_none() { PqCustody::Token } else { PqCustody::Software }
    }

    fn trouble(&self) -> Option<&'static str> {
        self.token.health.current_problem()
    }

    fn generate(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>> {
        match kind {
            KeyKind::Wrapping => return self.generate_key_on_token(name, kind).map(|()| Vec::new()),
            KeyKind::P384 => self.generate_key_on_token(name, kind)?,
            KeyKind::MlDsa65 | KeyKind::MlDsa87 => self.generate_ml_dsa_key(name, kind)?,
        }
        self.public_key(name, kind)
    }

    fn public_key(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>> {
        let public = if matches!(kind, KeyKind::MlDsa65 | KeyKind::MlDsa87)
            && let Some(key) = self.load_wrapped_key(name, kind)?
        {
            key.public_key()
        } else {
            self.token.run_and_record_health(|call| call.get_or_load_key(name, kind))?.public.to_bytes()
        };
        public.ok_or_else(|| wrong_kind_error(name, kind))
    }

    fn sign(&self, name: &KeyName, kind: KeyKind, message: &[u8]) -> Result<Vec<u8>> {
        match kind {
            KeyKind::P384 => {
                let signature = self.sign_p384_and_verify(name, message);
                self.token.health.record_token_computation(&signature);
                signature
            }
            KeyKind::MlDsa65 | KeyKind::MlDsa87 => {
                let raw = self.sign_with_ml_dsa(name, kind, message)?;
                keystore::verify_signature(name, kind, &self.public_key(name, kind)?, message, &raw)
            }
            KeyKind::Wrapping => Err(wrong_kind_error(name, kind)),
        }
    }

    fn wrap(&self, name: &KeyName, context: &[u8], secret: &[u8]) -> Result<Vec<u8>> {
        let wrapped = self.wrap_with_supported_method(name, context, secret);
        self.token.health.record_token_computation(&wrapped);
        wrapped
    }

    fn unwrap(&self, name: &KeyName, context: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
        let wrapped = WrappedSecret::parse(wrapped)?;
        let open = || {
            self.token.run_and_record_health(|call| {
                WrappingKey::find(call, name, self.ecdh_secret.as_ref())?.try_unwrap_secret(context, &wrapped)
            })
        };
        if let Some(secret) = open()? {
            return Ok(secret);
        }
        // Either the ciphertext is bad or the token has failed. Wrapping recovers a failed token, or reports its error.
        self.wrap(name, b"canary", &[0; 32])?;
        open()?.ok_or_else(|| KeyStoreError::NotAuthentic { name: name.as_str().to_owned() })
    }

    fn destroy(&self, name: &KeyName) -> Result<()> {
        if let Some(files) = &self.wrapped_keys {
            files.destroy(name)?;
        }
        self.token.run_and_record_health(|call| call.destroy_key_objects(name))
    }
}

#[derive(Clone, Copy, Debug)]
struct TokenCapabilities {
    /// New ML-DSA keys are generated on the token.
    ml_dsa: bool,
    /// The token has AES-CBC but no AES-GCM.
    needs_derived_keys: bool,
}

impl TokenCapabilities {
    fn detect(module: &ModuleGuard<'_>, slot: Slot, profile: &DeviceProfile) -> Result<Self, Error> {
        let listed = module.pkcs11().get_mechanism_list(slot)?;
        let supports = |mechanism: Mechanism<'_>| match mechanism {
            // cryptoki drops vendor-defined numbers from the list, so the token is asked for each of them.
            Mechanism::VendorDefined(_) => match module.pkcs11().get_mechanism_info(slot, mechanism.mechanism_type()) {
                Ok(_) => Ok(true),
                Err(Error::Pkcs11(RvError::MechanismInvalid, _)) => Ok(false),
                Err(error) => Err(error),
            },
            _ => Ok(listed.contains(&mechanism.mechanism_type())),
        };

        Ok(Self {
            ml_dsa: profile.ml_dsa == MlDsaUse::WhenListed
                && supports(profile.ml_dsa_signing_mechanism())?
                && supports(profile.ml_dsa_generation_mechanism())?,
            needs_derived_keys: !listed.contains(&MechanismType::AES_GCM) && listed.contains(&MechanismType::AES_CBC),
        })
    }
}
