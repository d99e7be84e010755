//! The effect of an update on the root certificate. The core decides; the keys are made here.

use swarm_manager_core::{
    ca::{RootAction, root_action},
    control::RootChange,
};
use swarm_model::{
    ca::SigningRoot,
    error::{Code, ControlError},
    types::Cluster,
};
use swarm_proto::tls;

use super::{
    cross_sign::{CrossSignError, rotation_to},
    root::new_root,
};

/// The root change that an update asks for with this rotation counter and this root.
pub(crate) fn root_change(
    cluster: &Cluster,
    force: u64,
    given: Option<&SigningRoot>,
) -> Result<RootChange, ControlError> {
    let digest = given.map(|root| tls::digest_hex(&root.cert_pem));
    let new = match (root_action(cluster, force, digest.as_deref()), given) {
        (RootAction::Adopt, Some(given)) => given.clone(),
        (RootAction::Generate, _) => new_root().map_err(|error| refused(&error.into()))?,
        (RootAction::Cancel, _) => return Ok(RootChange::Cancel),
        (RootAction::Keep | RootAction::Adopt, _) => return Ok(RootChange::Keep),
    };
    let rotation = rotation_to(new, &cluster.root_ca).map_err(|error| refused(&error))?;
    Ok(RootChange::Rotate(rotation))
}

fn refused(error: &CrossSignError) -> ControlError {
    ControlError::new(Code::InvalidArgument, error.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_manager_core::ca::trust_bundle;
    use swarm_model::{
        id::{ClusterId, NodeId},
        types::{Role, RootCa},
    };
    use swarm_proto::tls::{Credentials, Identity, new_csr};

    use super::*;
    use crate::{
        ca::{NodeSubject, sign},
        clock::SystemRandom,
    };

    fn root() -> RootCa {
        let keys = new_root().unwrap();
        RootCa {
            cert_digest: tls::digest_hex(&keys.cert_pem),
            issuer: tls::root_issuer(&keys.cert_pem).unwrap(),
            cert_pem: keys.cert_pem,
            key_pem: keys.key_pem,
            worker_secret: String::new(),
            manager_secret: String::new(),
            rotation: None,
        }
    }

    fn certificate(
        root: &RootCa,
        trusting: &str,
    ) -> Result<std::sync::Arc<Identity>, tls::TlsError> {
        let subject = NodeSubject {
            node: NodeId::random(&mut SystemRandom),
            role: Role::Worker,
            cluster: ClusterId::random(&mut SystemRandom),
            lifetime: Duration::from_hours(2),
        };
        let csr = new_csr().unwrap();
        Identity::new(&Credentials {
            cert_chain_pem: sign(root, &csr.csr_pem, &subject).unwrap(),
            key_pem: csr.key_pem,
            ca_pem: trusting.to_owned(),
        })
    }

    /// During a rotation, every node recognises the issuer of a new certificate, whether it trusts
    /// the old root, the new one or both.
    #[test]
    fn certificates_issued_during_a_rotation_have_the_new_root_as_their_issuer() {
        let mut present = root();
        let cluster = Cluster {
            root_ca: present.clone(),
            ..crate::raft::storage::tests::fixture::cluster()
        };
        let RootChange::Rotate(rotation) = root_change(&cluster, 1, None).unwrap() else {
            panic!("a changed counter starts a rotation");
        };
        let old_only = present.cert_pem.clone();
        present.rotation = Some(rotation.clone());
        for trusting in [&old_only, &rotation.cert_pem, &trust_bundle(&present)] {
            let facts = certificate(&present, trusting).unwrap().facts();
            assert_eq!(facts.issuer_public_key, rotation.issuer.public_key);
            assert_eq!(facts.issuer_subject, rotation.issuer.subject);
            assert_eq!(&facts.trust_root, trusting);
        }
        let foreign = root().cert_pem;
        assert!(certificate(&root(), &foreign).is_err());
    }
}
