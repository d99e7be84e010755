//! `#[docker]` makes a struct part of Docker's JSON. Serde then uses Go's names for its fields, and
//! the macro generates the conversions from and to a core type, field by field.
//! `lib/api/src/json/convert.rs` contains the rules for converting between two types.
//!
//! ```text
//! #[docker(omitempty, types::RestartPolicy)]
//! pub struct RestartPolicy {
//!     pub condition: String,
//!     #[range(0.., "TaskSpec: restart-delay cannot be negative")]
//!     pub delay: Option<i64>,
//! }
//! ```
//!
//! Arguments of the macro:
//!
//! | | |
//! |---|---|
//! | a path | the core type |
//! | `output_only` | the struct is only written: there is no conversion to the core type |
//! | `omitempty` | fields with a zero value are not written; when they are read, they do not change the core value |
//!
//! Attributes of a field, besides those of serde and of `derive_more::Debug`:
//!
//! | | |
//! |---|---|
//! | `#[core(spec.name)]` | the path in the core type, if it is not the field's own name; `self` means the whole value |
//! | `#[core(none)]` | the core type has no such field: the default is written, and a value that is read is ignored |
//! | `#[unsupported]` | like `#[core(none)]`, but a request that sets the field is refused, because it is not supported yet |
//! | `#[always("text")]`, `#[always(1)]` | the core type has no such field: this value is always written |
//! | `#[or_default]` | the core value is optional: if it is absent, the default is written |
//! | `#[unless_empty]` | a zero value in the core type is written as `None` |
//! | `#[left_out(flag)]` | a flag in the core type that records that the user omitted the field: it is then not written. With `#[unless_empty]` only a zero value is not written |
//! | `#[omitempty]`, `#[no_omitempty]` | turns `omitempty` on or off for this field |
//! | `#[required]` | a zero value is converted, too, although it would otherwise count as omitted |
//! | `#[range(0..=9, "text")]` | the allowed numbers, and the error message for all others; `{}` in it is the number |
#![forbid(unsafe_code)]

use proc_macro::TokenStream;
use proc_macro2::TokenStream as Tokens;
use quote::quote;
use syn::{
    Attribute, Data, DeriveInput, Error, Field, Fields, Ident, Lit, Path, Token, parse::Parse,
    parse_macro_input, parse_quote, punctuated::Punctuated,
};

/// See the documentation of the crate.
#[proc_macro_attribute]
pub fn docker(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let parser = Punctuated::<Path, Token![,]>::parse_terminated;
    let arguments = parse_macro_input!(arguments with parser);
    let item = parse_macro_input!(item as DeriveInput);
    expand(&arguments, item)
        .unwrap_or_else(Error::into_compile_error)
        .into()
}

fn expand(arguments: &Punctuated<Path, Token![,]>, mut item: DeriveInput) -> syn::Result<Tokens> {
    let has = |word: &str| arguments.iter().any(|argument| argument.is_ident(word));
    let core = arguments.iter().find(|path| path.segments.len() > 1);
    let Data::Struct(data) = &mut item.data else {
        return Err(Error::new_spanned(
            item,
            "only structs have fields to convert",
        ));
    };
    let (mut to_json, mut set_from_json) = (Tokens::new(), Tokens::new());
    if let Fields::Named(fields) = &mut data.fields {
        for field in &mut fields.named {
            let rules = Rules::of(field, has("omitempty"))?;
            to_json.extend(rules.to_json(field));
            set_from_json.extend(rules.set_from_json(field));
        }
    }
    let name = &item.ident;
    let to_impl = core.map(|core| {
        quote! {
            impl crate::json::convert::ToJson<#name, crate::json::convert::Struct> for #core {
                fn to_json(&self) -> #name {
                    #name { #to_json }
                }
            }
        }
    });
    let from_impl = core.filter(|_| !has("output_only")).map(|core| {
        quote! {
            impl crate::json::convert::FromJson<#name, crate::json::convert::Struct> for #core {
                fn set_from_json(&mut self, json: #name) -> Result<(), crate::HttpError> {
                    #set_from_json
                    Ok(())
                }
            }
        }
    });
    Ok(quote! {
        #[derive(Clone, derive_more::Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        #item
        #to_impl
        #from_impl
    })
}

/// The attributes of a field.
struct Rules {
    /// The path in the core type: the argument of `#[core(...)]`, or the field's own name.
    path: Tokens,
    always: Option<Lit>,
    /// The arguments of `#[range(...)]`.
    range: Option<Tokens>,
    or_default: bool,
    unless_empty: bool,
    left_out: Option<Ident>,
    /// Whether a zero value means that the field was omitted.
    optional: bool,
}

impl Rules {
    /// Reads this macro's attributes, removes them from the field, and adds serde's.
    fn of(field: &mut Field, omitempty: bool) -> syn::Result<Self> {
        let mut remove = |name: &str| {
            let at = field.attrs.iter().position(|a| a.path().is_ident(name))?;
            Some(field.attrs.remove(at))
        };
        let (mut path, unsupported) = (argument(remove("core"))?, remove("unsupported").is_some());
        let (always, range) = (argument(remove("always"))?, argument(remove("range"))?);
        let (or_default, required) = (remove("or_default").is_some(), remove("required").is_some());
        let left_out = argument(remove("left_out"))?;
        let unless_empty = remove("unless_empty").is_some();
        let (omit, no_omitempty) = (
            remove("omitempty").is_some(),
            remove("no_omitempty").is_some(),
        );
        let omit = omit || (omitempty && !no_omitempty);
        if omit {
            field
                .attrs
                .push(parse_quote!(#[serde(skip_serializing_if = "crate::json::is_default")]));
        }
        if unsupported {
            path = Some(quote!(none));
            field.attrs.push(
                parse_quote!(#[serde(deserialize_with = "crate::json::decode::unsupported")]),
            );
        }
        let ident = &field.ident;
        Ok(Self {
            path: path.unwrap_or_else(|| quote!(#ident)),
            always,
            range,
            or_default,
            unless_empty,
            left_out,
            optional: omit && !required,
        })
    }

    fn to_json(&self, field: &Field) -> Tokens {
        let (name, path) = (&field.ident, &self.path);
        let value = match (&self.always, path.to_string().as_str()) {
            (Some(Lit::Str(text)), _) => quote!(String::from(#text)),
            (Some(other), _) => quote!(#other),
            (None, "none") => quote!(Default::default()),
            (None, "self") if self.unless_empty => {
                quote!(crate::json::convert::unless_empty(
                    crate::json::convert::to_json(self)
                ))
            }
            (None, "self") => quote!(crate::json::convert::to_json(self)),
            (None, _) if self.or_default => {
                quote!(self.#path.as_ref().map(crate::json::convert::to_json).unwrap_or_default())
            }
            (None, _) if self.unless_empty && self.left_out.is_none() => {
                quote!(crate::json::convert::unless_empty(crate::json::convert::to_json(&self.#path)))
            }
            (None, _) => quote!(crate::json::convert::to_json(&self.#path)),
        };
        let value = match &self.left_out {
            None => value,
            Some(flag) if self.unless_empty => {
                quote!(if self.#flag { crate::json::convert::unless_empty(#value) } else { #value })
            }
            Some(flag) => quote!(if self.#flag { Default::default() } else { #value }),
        };
        quote!(#name: #value,)
    }

    fn set_from_json(&self, field: &Field) -> Tokens {
        let (name, path) = (&field.ident, &self.path);
        let core = match path.to_string().as_str() {
            _ if self.always.is_some() => return Tokens::new(),
            "none" => return Tokens::new(),
            "self" => quote!(self),
            _ => quote!(&mut self.#path),
        };
        let check = self
            .range
            .as_ref()
            .map(|range| quote!(crate::json::convert::check(json.#name, #range)?;));
        let flag = self
            .left_out
            .as_ref()
            .map(|flag| quote!(self.#flag = crate::json::is_default(&json.#name);));
        let set_from_json = quote!(#check crate::json::convert::set_from_json(#core, json.#name)?;);
        if self.optional {
            quote!(#flag if !crate::json::is_default(&json.#name) { #set_from_json })
        } else {
            quote!(#flag #set_from_json)
        }
    }
}

/// The argument of an attribute, if the field has it.
fn argument<T: Parse>(attribute: Option<Attribute>) -> syn::Result<Option<T>> {
    attribute.map(|given| given.parse_args()).transpose()
}
