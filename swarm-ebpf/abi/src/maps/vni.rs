//! VXLAN network identifiers with a special meaning.

/// VNI of the ingress network.
pub const INGRESS_VNI: u32 = 4096;
/// VNI of the node-local network of tasks without any network (172.17.0.0/16).
pub const LOCAL_VNI: u32 = 0;
/// The network in which the host meets the standalone containers of all its local networks, through
/// `swlocal0`. The numbers between it and [`LOCAL_VNI`] are those of user-defined local networks.
pub const GATEWAY_VNI: u32 = INGRESS_VNI - 1;
/// Reserved VNI: an unchanged packet for a published port, on its way to the backend node.
pub const INGRESS_FORWARD_VNI: u32 = 0x00ff_fffe;
/// Reserved VNI: a translated reply on its way back to the ingress node.
pub const INGRESS_RETURN_VNI: u32 = 0x00ff_fffd;
/// Reserved number in the keys of flows: the outside half of a masqueraded flow.
pub const MASQUERADE_VNI: u32 = 0x00ff_fffc;
/// The last identifier that networks get. Those after it are reserved.
pub const LAST_VNI: u32 = 0x00ff_ffef;
/// Identifiers with this bit belong to networks that are encrypted between nodes.
pub const ENCRYPTED: u32 = 0x0080_0000;

/// Whether packets of a network travel between nodes only inside an encrypted tunnel.
#[inline(always)]
pub const fn is_encrypted(vni: u32) -> bool {
    vni & ENCRYPTED != 0 && vni <= LAST_VNI
}

/// Whether a number in a flow stands for the outside, not for a network of tasks.
#[inline(always)]
pub const fn is_outside(vni: u32) -> bool {
    vni > LAST_VNI
}
