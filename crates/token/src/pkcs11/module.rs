//! A PKCS#11 library as the process sees it: loaded once, initialised once, re-initialised by one thread alone.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::path::{Path, PathBuf};
use std::ptr::NonNull;
use std::sync::Arc;

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::error::{Error, RvError};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use crate::error::KeyStoreError;
use crate::pkcs11::profile::DeviceProfile;

/// Modules stay loaded and initialised until the process ends: unloading one that started threads is not safe, and
/// C_Finalize would take it away from every other store of the process.
static LOADED: Mutex<BTreeMap<PathBuf, Arc<Module>>> = Mutex::new(BTreeMap::new());

/// A loaded module, shared by all stores of the process that use one of its tokens.
pub(crate) struct Module {
    pkcs11: Pkcs11,
    /// The profile's `init_parameters`. Never freed, because the module may keep the pointer.
    parameters: Option<&'static CStr>,
    /// Counts initialisations. Held for reading during every call and for writing while re-initialising.
    generation: RwLock<u64>,
}

/// A guard for calling the module. The module is not re-initialised while it is held.
pub(crate) struct ModuleGuard<'a> {
    pkcs11: &'a Pkcs11,
    generation: RwLockReadGuard<'a, u64>,
}

impl Module {
    /// Loads and initialises the PKCS#11 module at `path`, the vendor's shared library that drives a hardware
    /// token. If this process has loaded it before, returns that instance.
    ///
    /// `profile` names the settings for the device, which can include parameters that the library needs to
    /// initialise.
    pub(crate) fn load(path: &Path, profile: Option<&str>) -> Result<Arc<Self>, KeyStoreError> {
        let parameters = match profile {
            Some(name) => DeviceProfile::load(name)?.init_parameters,
            None => None,
        };
        let module_error = |reason| KeyStoreError::Module { path: path.to_owned(), reason };

        // A bare name would be looked up in LD_LIBRARY_PATH, where an attacker could plant a module that steals the PIN.
        if !path.is_absolute() {
            return Err(module_error("the path is not absolute"));
        }

        // Resolve links, so that two paths to one library find the same instance.
        let path = path.canonicalize().map_err(|_| module_error("no such file"))?;

        // A process initialises a library only once, so all its users must agree on the parameters.
        let mut loaded = LOADED.lock();
        if let Some(module) = loaded.get(&path) {
            if parameters.is_some() && parameters.as_deref() != module.parameters {
                return Err(module_error("this process already uses it with other `init_parameters`"));
            }
            return Ok(Arc::clone(module));
        }

        // First use. We still hold the lock, so no other thread loads it at the same time.
        let module = Arc::new(Self::open_and_initialise(&path, parameters).map_err(module_error)?);
        loaded.insert(path, Arc::clone(&module));
        Ok(module)
    }

    /// Loads the shared library and initialises it. The error says why that failed.
    fn open_and_initialise(path: &Path, parameters: Option<CString>) -> Result<Self, &'static str> {
        let pkcs11 = Pkcs11::new(path).map_err(|_| "not a PKCS#11 module")?;
        // Leaked, because the module may keep the pointer.
        let parameters = parameters.map(|text| &*Box::leak(text.into_boxed_c_str()));
        initialise(&pkcs11, parameters).map_err(|error| explain_init_failure(&error, parameters))?;

        // The generation counts initialisations, so that sessions from an earlier one can be recognised as stale.
        Ok(Self { pkcs11, parameters, generation: RwLock::new(1) })
    }

    pub(crate) fn lock_shared(&self) -> ModuleGuard<'_> {
        let generation = self.generation.read();
        ModuleGuard { pkcs11: &self.pkcs11, generation }
    }

    /// Finalises and initialises the module unless somebody did so since generation `seen`. Waits for calls to end.
    pub(crate) fn reinitialise(&self, seen: u64) -> Result<(), Error> {
        let mut generation = self.generation.write();
        if *generation != seen {
            return Ok(());
        }
        tracing::debug!("re-initialising the PKCS#11 module");
        // Whatever happens below, sessions and handles of the old generation are gone.
        *generation += 1;
        match self.pkcs11.clone().finalize() {
            Ok(()) | Err(Error::Pkcs11(RvError::CryptokiNotInitialized, _)) => {}
            Err(error) => {
                tracing::warn!(code = super::fault::module_error_name(&error), "cannot finalise the PKCS#11 module")
            }
        }
        initialise(&self.pkcs11, self.parameters)
    }
}

impl ModuleGuard<'_> {
    pub(crate) fn pkcs11(&self) -> &Pkcs11 {
        self.pkcs11
    }

    pub(crate) fn generation(&self) -> u64 {
        *self.generation
    }
}

fn explain_init_failure(error: &Error, parameters: Option<&CStr>) -> &'static str {
    match (error, parameters) {
        (_, Some(_)) => "C_Initialize failed; check `init_parameters` in the profile",
        (Error::Pkcs11(RvError::ArgumentsBad, _), None) => {
            "C_Initialize needs parameters; use a profile with `init_parameters` (docs/reference/token-profiles.md)"
        }
        _ => "C_Initialize failed; check the module's own configuration",
    }
}

fn initialise(pkcs11: &Pkcs11, parameters: Option<&'static CStr>) -> Result<(), Error> {
    let flags = CInitializeFlags::OS_LOCKING_OK;
    let arguments = match parameters {
        None => CInitializeArgs::new(flags),
        // SAFETY: the pointer refers to a NUL-terminated string that lives as long as the process. The profile states that
        // the module reads such a string there; other modules must reject the argument with CKR_ARGUMENTS_BAD.
        #[allow(unsafe_code, reason = "cryptoki has no safe way to set the reserved argument")]
        Some(text) => unsafe { CInitializeArgs::new_with_reserved(flags, NonNull::from(text).cast()) },
    };
    match pkcs11.initialize(arguments) {
        Ok(()) | Err(Error::Pkcs11(RvError::CryptokiAlreadyInitialized, _)) => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(path: &str) -> &'static str {
        match Module::load(Path::new(path), None) {
            Err(KeyStoreError::Module { reason, .. }) => reason,
            _ => "loaded",
        }
    }

    #[test]
    fn what_is_no_module_is_refused() {
        assert_eq!(reason("libsofthsm2.so"), "the path is not absolute");
        assert_eq!(reason("/nonexistent/module.so"), "no such file");
        assert_eq!(reason("/etc/hostname"), "not a PKCS#11 module");
    }
}
