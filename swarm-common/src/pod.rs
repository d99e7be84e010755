//! Marks keys and values as plain data, which aya may copy from and to the kernel.

use crate::maps::{
    BackendKey, BackendNodeKey, BackendNodeValue, BackendValue, Counter, DropCount, EndpointKey,
    EndpointValue, Event, FlowKey, FlowValue, HostFlowKey, HostFlowValue, InterfaceKey,
    InterfaceValue, LocalAddressKey, LocalAddressValue, LruCounters, MaglevKey, MaglevTable, Meta,
    NicKey, NicValue, PeerKey, PeerValue, PublishedKey, PublishedValue, QuotaKey, QuotaUsage,
    ServiceKey, ServiceStats, ServiceStatsKey, ServiceValue, SocketLbKey, SocketLbRecord,
    SocketLbValue, SourceKey, SourceValue, Step, Traced, VipClient,
};

macro_rules! pod {
        ($($name:ty),* $(,)?) => {$(
            // SAFETY: repr(C), integers and byte arrays only, no implicit padding (asserted in
            // `layout`), every bit pattern is valid.
            unsafe impl aya::Pod for $name {}
        )*};
    }

pod!(
    BackendKey,
    BackendValue,
    Counter,
    DropCount,
    EndpointKey,
    EndpointValue,
    Event,
    FlowKey,
    FlowValue,
    HostFlowKey,
    HostFlowValue,
    VipClient,
    InterfaceKey,
    InterfaceValue,
    LocalAddressKey,
    LocalAddressValue,
    MaglevKey,
    MaglevTable,
    Meta,
    NicKey,
    NicValue,
    PeerKey,
    PeerValue,
    PublishedKey,
    PublishedValue,
    ServiceKey,
    ServiceStats,
    ServiceStatsKey,
    ServiceValue,
    QuotaUsage,
    QuotaKey,
    SocketLbKey,
    SocketLbRecord,
    SocketLbValue,
    BackendNodeKey,
    BackendNodeValue,
    SourceKey,
    SourceValue,
    Step,
    Traced,
    LruCounters,
    crate::allow_list::AllowedClient,
    crate::allow_list::AllowedKey,
    crate::allow_list::AllowedValue,
    crate::endpoint_cache::PathIn,
    crate::endpoint_cache::PathOut,
    crate::config::Config,
    crate::Addr,
);
