//! Marks keys and values as plain data, which aya may copy from and to the kernel.

use crate::maps::{
    BackendKey, BackendValue, Counter, DropCount, EndpointKey, EndpointValue, Event, FlowKey,
    FlowValue, HostFlowKey, HostFlowValue, InterfaceKey, InterfaceValue, LocalAddressKey,
    LocalAddressValue, MaglevKey, MaglevTable, Meta, NicKey, NicValue, PeerKey, PeerValue,
    PublishedKey, PublishedValue, ServiceKey, ServiceStats, ServiceStatsKey, ServiceValue, Share,
    ShareKey, ShortcutKey, ShortcutValue, SiteKey, SiteValue, SourceKey, SourceValue, Step, Traced,
    Turnover, VipClient,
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
    Share,
    ShareKey,
    ShortcutKey,
    ShortcutValue,
    SiteKey,
    SiteValue,
    SourceKey,
    SourceValue,
    Step,
    Traced,
    Turnover,
    crate::allowed::AllowedClient,
    crate::allowed::AllowedKey,
    crate::allowed::AllowedValue,
    crate::endpoint_cache::PathIn,
    crate::endpoint_cache::PathOut,
    crate::config::Config,
    crate::Addr,
);
