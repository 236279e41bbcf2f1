//! The PKI of a company, for tests: a root and an intermediate authority, which signs what it is asked to.

use lockgate_common::pem;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;

pub struct CompanyPki {
    pub root: CertificateDer<'static>,
    pub intermediate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl Default for CompanyPki {
    fn default() -> Self {
        Self::with(|_| {})
    }
}

impl CompanyPki {
    pub fn with(change: impl FnOnce(&mut CertificateParams)) -> Self {
        let root_key = KeyPair::generate().expect("a key");
        let key = KeyPair::generate().expect("a key");
        let root_params = authority("Company root");
        let root = root_params.self_signed(&root_key).expect("signed");
        let mut params = authority("Company intermediate");
        change(&mut params);
        let intermediate = params.signed_by(&key, &Issuer::new(root_params, root_key)).expect("signed");
        let issuer = Issuer::new(params, key);
        Self { root: root.der().clone(), intermediate: intermediate.der().clone(), issuer }
    }

    /// Signs a request, with a change to what it asks for.
    pub fn sign(&self, request: &str, change: impl FnOnce(&mut CertificateParams)) -> CertificateDer<'static> {
        let mut request = CertificateSigningRequestParams::from_pem(request).expect("a request");
        change(&mut request.params);
        request.signed_by(&self.issuer).expect("signed").der().clone()
    }

    /// The PEM text that an administrator gives to the cluster.
    pub fn answer(&self, request: &str) -> String {
        pem::certificate_text(&[self.sign(request, |_| {}), self.intermediate.clone(), self.root.clone()])
    }

    /// Creates a key, and a certificate for it with any parameters.
    pub fn issue(&self, params: &CertificateParams) -> (CertificateDer<'static>, KeyPair) {
        let key = KeyPair::generate().expect("a key");
        (params.signed_by(&key, &self.issuer).expect("signed").der().clone(), key)
    }
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}
