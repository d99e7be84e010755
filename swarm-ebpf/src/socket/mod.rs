pub(crate) mod sk_lookup;
