//! The attribute `#[global]` of `swarm-ebpf`, whose module `global` says what it is for.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::{FnArg, Ident, ItemFn, ReturnType, parse_macro_input};

/// Makes a function a global BPF function. Its symbol is its name, or the attribute's argument.
#[proc_macro_attribute]
pub fn global(symbol: TokenStream, item: TokenStream) -> TokenStream {
    let symbol = parse_macro_input!(symbol as Option<Ident>);
    let ItemFn {
        attrs,
        vis,
        sig,
        block,
        ..
    } = parse_macro_input!(item as ItemFn);
    let (name, inputs) = (&sig.ident, &sig.inputs);
    let symbol = symbol.unwrap_or_else(|| name.clone());
    let types: Vec<_> = (inputs.iter())
        .filter_map(|input| match input {
            FnArg::Typed(typed) => Some(&typed.ty),
            FnArg::Receiver(_) => None,
        })
        .collect();
    let names: Vec<_> = (0..types.len())
        .map(|at| format_ident!("arg{at}"))
        .collect();
    let output = match &sig.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    quote! {
        #(#attrs)*
        #[inline(always)]
        #vis fn #name(#(#names: #types),*) -> #output {
            use crate::global::{Argument, Returned};

            #[inline(always)]
            fn body(#inputs) -> #output #block

            #[cfg_attr(target_arch = "bpf", unsafe(no_mangle))]
            #[inline(never)]
            extern "C" fn #symbol(#(#names: <#types as Argument>::Raw),*) -> u32 {
                // SAFETY: the only call is below, with the results of `into_raw`.
                #(let #names = unsafe { <#types as Argument>::from_raw(#names) };
                let Some(#names) = #names else { return 0 };)*
                Returned::encode(body(#(#names),*))
            }

            let raw = #symbol(#(Argument::into_raw(#names)),*);
            // SAFETY: the result of `encode`, because no reference is null.
            unsafe { Returned::decode(raw) }
        }
    }
    .into()
}
