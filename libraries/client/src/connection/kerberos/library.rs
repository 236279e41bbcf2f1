//! The system's GSS-API library (RFC 2744). It is loaded on first use, so that the program starts without it.
//!
//! Every function returns a *major* status, which GSS-API defines, and writes Kerberos' own *minor* status to its first
//! argument. Calls pass `&mut 0` or a null pointer for the outputs that they do not need.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr::{null, null_mut};
use std::sync::OnceLock;

use super::GssError;

/// The file names of MIT's library, Heimdal's, and that of macOS.
const LIBRARY_NAMES: [&CStr; 3] =
    [c"libgssapi_krb5.so.2", c"libgssapi.so.3", c"/System/Library/Frameworks/GSS.framework/GSS"];

/// The OID of the Kerberos mechanism, 1.2.840.113554.1.2.2.
const KERBEROS_MECHANISM_OID: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// The OID of names like `user@REALM`, 1.2.840.113554.1.2.2.1.
const PRINCIPAL_NAME_OID: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
/// The OID of names like `service@host`, 1.2.840.113554.1.2.1.4.
const SERVICE_NAME_OID: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04";

const MAJOR_COMPLETE: u32 = 0;
const MAJOR_CONTINUE_NEEDED: u32 = 1;

const USAGE_INITIATE: c_int = 1;

// The kinds of status that `gss_display_status` explains.
const MAJOR_STATUS: c_int = 1;
const MINOR_STATUS: c_int = 2;

const MUTUAL_FLAG: u32 = 2;
const SEQUENCE_FLAG: u32 = 8;
const INTEGRITY_FLAG: u32 = 32;
/// Credentials are not delegated.
const RFC_4752_FLAGS: u32 = MUTUAL_FLAG | SEQUENCE_FLAG | INTEGRITY_FLAG;

const DEFAULT_LIFETIME: u32 = 0;
const NO_ENCRYPTION: c_int = 0;
const DEFAULT_PROTECTION: u32 = 0;

/// An opaque pointer to a name, a credential or a context in the library. Null stands for none, or for the default.
type Handle = *mut c_void;
type Release = unsafe extern "C" fn(minor: *mut u32, handle: *mut Handle) -> u32;
type AcquireFromStore = unsafe extern "C" fn(
    minor: *mut u32,
    name: Handle,
    lifetime: u32,
    mechanisms: *const OidSet,
    usage: c_int,
    store: *const Store,
    credential: *mut Handle,
    actual_mechanisms: *mut Handle,
    actual_lifetime: *mut u32,
) -> u32;

#[repr(C)]
struct Buffer {
    length: usize,
    value: *mut u8,
}

impl Buffer {
    const EMPTY: Self = Self { length: 0, value: null_mut() };

    /// An input buffer, which the library only reads.
    fn of(bytes: &[u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr().cast_mut() }
    }
}

#[repr(C)]
#[cfg_attr(all(target_os = "macos", target_arch = "x86_64"), repr(packed(2)))]
struct Oid {
    length: u32,
    elements: *const u8,
}

impl Oid {
    fn of(bytes: &'static [u8]) -> Self {
        Self { length: bytes.len() as u32, elements: bytes.as_ptr() }
    }
}

#[repr(C)]
struct OidSet {
    count: usize,
    elements: *const Oid,
}

/// Tells the library where to find credentials (`gss_key_value_set_desc`).
#[repr(C)]
struct Store {
    count: u32,
    elements: *const StoreElement,
}

/// One setting of a [`Store`] (`gss_key_value_element_desc`).
#[repr(C)]
struct StoreElement {
    key: *const c_char,
    value: *const c_char,
}

/// The library's functions, by their names without `gss_`.
pub(super) struct Library {
    import_name: unsafe extern "C" fn(minor: *mut u32, text: *const Buffer, kind: *const Oid, name: *mut Handle) -> u32,
    acquire_cred: unsafe extern "C" fn(
        minor: *mut u32,
        name: Handle,
        lifetime: u32,
        mechanisms: *const OidSet,
        usage: c_int,
        credential: *mut Handle,
        actual_mechanisms: *mut Handle,
        actual_lifetime: *mut u32,
    ) -> u32,
    /// An extension of MIT's library, which is needed for keytabs. `None` if the library lacks it.
    acquire_cred_from: Option<AcquireFromStore>,
    init_sec_context: InitContext,
    wrap: unsafe extern "C" fn(
        minor: *mut u32,
        context: Handle,
        encrypt: c_int,
        protection: u32,
        input: *const Buffer,
        was_encrypted: *mut c_int,
        output: *mut Buffer,
    ) -> u32,
    unwrap: unsafe extern "C" fn(
        minor: *mut u32,
        context: Handle,
        input: *const Buffer,
        output: *mut Buffer,
        was_encrypted: *mut c_int,
        protection: *mut u32,
    ) -> u32,
    display_status: unsafe extern "C" fn(
        minor: *mut u32,
        status: u32,
        kind: c_int,
        mechanism: *const Oid,
        message_context: *mut u32,
        text: *mut Buffer,
    ) -> u32,
    delete_sec_context: unsafe extern "C" fn(minor: *mut u32, context: *mut Handle, output: *mut Buffer) -> u32,
    release_buffer: unsafe extern "C" fn(minor: *mut u32, buffer: *mut Buffer) -> u32,
    release_name: Release,
    release_cred: Release,
}

type InitContext = unsafe extern "C" fn(
    minor: *mut u32,
    credential: Handle,
    context: *mut Handle,
    service: Handle,
    mechanism: *const Oid,
    flags: u32,
    lifetime: u32,
    channel_bindings: *const c_void,
    input: *const Buffer,
    actual_mechanism: *mut Handle,
    output: *mut Buffer,
    actual_flags: *mut u32,
    actual_lifetime: *mut u32,
) -> u32;

/// Looks up a function in the library.
///
/// # Safety
/// `library` comes from `dlopen`, and `F` is the type of a pointer to the function `name`.
unsafe fn function<F>(library: Handle, name: &CStr) -> Result<F, GssError> {
    // SAFETY: the caller guarantees that the handle is valid, and that `F` is the function's pointer type.
    unsafe {
        let address = libc::dlsym(library, name.as_ptr());
        if address.is_null() {
            Err(GssError::NoFunction(name.to_owned()))
        } else {
            Ok(std::mem::transmute_copy(&address))
        }
    }
}

impl Library {
    /// Loads the library once. A failure is not remembered, because the library may be installed later.
    pub(super) fn get() -> Result<&'static Self, GssError> {
        static LOADED: OnceLock<Library> = OnceLock::new();
        if let Some(library) = LOADED.get() {
            return Ok(library);
        }

        let library = Self::load(&LIBRARY_NAMES)?;
        Ok(LOADED.get_or_init(|| library))
    }

    /// Loads the first of these libraries that can be opened.
    pub(super) fn load(names: &[&CStr]) -> Result<Self, GssError> {
        // Loading the library into a statically linked program would bring in a second glibc, and crash. Such a program is
        // recognized by `dlsym` not even finding `dlopen`.
        // SAFETY: the name ends with a zero.
        let is_statically_linked = unsafe { libc::dlsym(libc::RTLD_DEFAULT, c"dlopen".as_ptr()) }.is_null();
        if is_statically_linked {
            return Err(GssError::NoLibrary);
        }

        // SAFETY: the names end with a zero. The library is never unloaded, so its functions stay valid.
        let mut handles = names.iter().map(|name| unsafe { libc::dlopen(name.as_ptr(), libc::RTLD_NOW) });
        let library = handles.find(|handle| !handle.is_null()).ok_or(GssError::NoLibrary)?;

        // SAFETY: the fields have the types that RFC 2744 and MIT's gssapi_ext.h give these functions.
        unsafe {
            Ok(Self {
                import_name: function(library, c"gss_import_name")?,
                acquire_cred: function(library, c"gss_acquire_cred")?,
                acquire_cred_from: function(library, c"gss_acquire_cred_from").ok(),
                init_sec_context: function(library, c"gss_init_sec_context")?,
                wrap: function(library, c"gss_wrap")?,
                unwrap: function(library, c"gss_unwrap")?,
                display_status: function(library, c"gss_display_status")?,
                delete_sec_context: function(library, c"gss_delete_sec_context")?,
                release_buffer: function(library, c"gss_release_buffer")?,
                release_name: function(library, c"gss_release_name")?,
                release_cred: function(library, c"gss_release_cred")?,
            })
        }
    }

    /// Copies and releases a buffer that the library has filled, or left empty.
    fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has allocated `length` bytes there, and they are released once.
        unsafe {
            let bytes = std::slice::from_raw_parts(buffer.value, buffer.length).to_vec();
            (self.release_buffer)(&mut 0, &mut buffer);
            bytes
        }
    }

    /// Turns the statuses of a call into a result. It has to run in the thread that made the call, because the library keeps
    /// the details of the minor status per thread.
    fn check(&self, major: u32, minor: u32) -> Result<(), GssError> {
        if major == MAJOR_COMPLETE {
            return Ok(());
        }

        // The minor status is more specific, so explain that one if there is one.
        let (status, kind) = if minor == 0 { (major, MAJOR_STATUS) } else { (minor, MINOR_STATUS) };
        let mut text = Buffer::EMPTY;
        // SAFETY: all pointers are to locals, or null where that is allowed.
        unsafe { (self.display_status)(&mut 0, status, kind, null(), &mut 0, &mut text) };

        // Remove control characters, because the text may quote the KDC or the broker.
        let text = String::from_utf8_lossy(&self.take(text)).replace(char::is_control, " ");
        Err(GssError::Status { major, text: text.trim().to_owned() })
    }
}

/// A keytab, and the cache for the tickets that are obtained with it.
pub(super) struct Keytab {
    pub(super) name: CString,
    pub(super) cache: CString,
}

/// The client's side of one security context, with the handles that it needs.
pub(super) struct Context {
    library: &'static Library,
    /// The client's name. Null for the default principal.
    client: Handle,
    /// The name of the broker's service.
    service: Handle,
    credential: Handle,
    context: Handle,
    is_established: bool,
}

// SAFETY: the handles belong to this value alone, and the library allows their use by one thread at a time.
unsafe impl Send for Context {}

impl Context {
    /// `service` is `name@host`. Without `client`, the principal is that of the ticket cache, or the first of the keytab.
    pub(super) fn new(service: &str, client: Option<&str>, keytab: Option<&Keytab>) -> Result<Self, GssError> {
        let library = Library::get()?;

        // Start with null handles, so that `drop` releases those that were obtained if a later step fails.
        let mut this = Self {
            library,
            client: null_mut(),
            service: null_mut(),
            credential: null_mut(),
            context: null_mut(),
            is_established: false,
        };

        this.service = this.import_name(service, SERVICE_NAME_OID)?;
        if let Some(client) = client {
            this.client = this.import_name(client, PRINCIPAL_NAME_OID)?;
        }
        this.acquire_credential(keytab)?;
        Ok(this)
    }

    /// Converts a name to the library's form. `kind` is the OID of the name's syntax.
    fn import_name(&self, text: &str, kind: &'static [u8]) -> Result<Handle, GssError> {
        let mut minor = 0;
        let mut name = null_mut();
        // SAFETY: all pointers are to values that outlive the call.
        let major =
            unsafe { (self.library.import_name)(&mut minor, &Buffer::of(text.as_bytes()), &Oid::of(kind), &mut name) };
        self.library.check(major, minor).map(|()| name)
    }

    /// Sets `self.credential`, from the keytab or else from the user's ticket cache.
    fn acquire_credential(&mut self, keytab: Option<&Keytab>) -> Result<(), GssError> {
        let mechanism = Oid::of(KERBEROS_MECHANISM_OID);
        let mechanisms = OidSet { count: 1, elements: &mechanism };
        match keytab {
            Some(keytab) => self.acquire_from_keytab(keytab, &mechanisms),
            None => self.acquire_from_ticket_cache(&mechanisms),
        }
    }

    fn acquire_from_ticket_cache(&mut self, mechanisms: &OidSet) -> Result<(), GssError> {
        let mut minor = 0;
        // SAFETY: all pointers are to values that outlive the call, or null where that is allowed.
        let major = unsafe {
            (self.library.acquire_cred)(
                &mut minor,
                self.client,
                DEFAULT_LIFETIME,
                mechanisms,
                USAGE_INITIATE,
                &mut self.credential,
                null_mut(),
                null_mut(),
            )
        };
        self.library.check(major, minor)
    }

    fn acquire_from_keytab(&mut self, keytab: &Keytab, mechanisms: &OidSet) -> Result<(), GssError> {
        let acquire = self.library.acquire_cred_from.ok_or(GssError::NoKeytabSupport)?;
        let elements = [
            StoreElement { key: c"client_keytab".as_ptr(), value: keytab.name.as_ptr() },
            StoreElement { key: c"ccache".as_ptr(), value: keytab.cache.as_ptr() },
        ];
        let store = Store { count: elements.len() as u32, elements: elements.as_ptr() };

        let mut minor = 0;
        // SAFETY: all pointers are to values that outlive the call, or null where that is allowed.
        let major = unsafe {
            acquire(
                &mut minor,
                self.client,
                DEFAULT_LIFETIME,
                mechanisms,
                USAGE_INITIATE,
                &store,
                &mut self.credential,
                null_mut(),
                null_mut(),
            )
        };
        self.library.check(major, minor)
    }

    pub(super) fn is_established(&self) -> bool {
        self.is_established
    }

    /// Returns the answer to the server's token. The first call passes an empty token, and may wait for the KDC.
    pub(super) fn step(&mut self, token: &[u8]) -> Result<Vec<u8>, GssError> {
        let mut minor = 0;
        let mut output = Buffer::EMPTY;
        let no_channel_bindings = null();

        // SAFETY: the handles are valid, and all pointers are to values that outlive the call, or null where that is allowed.
        let major = unsafe {
            (self.library.init_sec_context)(
                &mut minor,
                self.credential,
                &mut self.context,
                self.service,
                &Oid::of(KERBEROS_MECHANISM_OID),
                RFC_4752_FLAGS,
                DEFAULT_LIFETIME,
                no_channel_bindings,
                &Buffer::of(token),
                null_mut(), // actual_mechanism
                &mut output,
                null_mut(), // actual_flags
                null_mut(), // actual_lifetime
            )
        };

        self.is_established = major == MAJOR_COMPLETE;
        // Take the output first, so that its buffer is released even after an error.
        let output = self.library.take(output);
        let expects_another_token = major == MAJOR_CONTINUE_NEEDED;
        if expects_another_token {
            return Ok(output);
        }
        self.library.check(major, minor).map(|()| output)
    }

    /// Signs a message, without encryption.
    pub(super) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        let mut minor = 0;
        let input = Buffer::of(message);
        let mut output = Buffer::EMPTY;
        // SAFETY: as in `step`.
        let major = unsafe {
            (self.library.wrap)(
                &mut minor,
                self.context,
                NO_ENCRYPTION,
                DEFAULT_PROTECTION,
                &input,
                null_mut(),
                &mut output,
            )
        };
        let output = self.library.take(output);
        self.library.check(major, minor).map(|()| output)
    }

    /// Verifies a token, and returns its message. It takes the token by value, because some libraries modify it.
    pub(super) fn unwrap(&mut self, mut token: Vec<u8>) -> Result<Vec<u8>, GssError> {
        let mut minor = 0;
        let mut output = Buffer::EMPTY;
        let input = Buffer { length: token.len(), value: token.as_mut_ptr() };
        // SAFETY: as in `step`.
        let major =
            unsafe { (self.library.unwrap)(&mut minor, self.context, &input, &mut output, null_mut(), null_mut()) };
        let output = self.library.take(output);
        self.library.check(major, minor).map(|()| output)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        let Library { delete_sec_context, release_cred, release_name, .. } = *self.library;

        // SAFETY: each handle that is not null came from the library, and is released once.
        unsafe {
            if !self.context.is_null() {
                delete_sec_context(&mut 0, &mut self.context, null_mut());
            }
            if !self.credential.is_null() {
                release_cred(&mut 0, &mut self.credential);
            }
            if !self.client.is_null() {
                release_name(&mut 0, &mut self.client);
            }
            if !self.service.is_null() {
                release_name(&mut 0, &mut self.service);
            }
        }
    }
}
