//! `#[docker]` makes a struct part of Docker's JSON. Serde then uses Go's names for its fields, and the macro generates the
//! conversions from and to a core type, field by field. `swarm-api/src/json/convert.rs` contains the rules for converting between two
//! types.
//!
//! ```text
//! #[docker(omitempty, model::RestartPolicy)]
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
//! | `show` | the struct is only written: there is no conversion to the core type |
//! | `omitempty` | fields with a zero value are not written; when they are read, they do not change the core value |
//!
//! Attributes of a field, besides those of serde and of `derive_more::Debug`:
//!
//! | | |
//! |---|---|
//! | `#[core(spec.name)]` | the path in the core type, if it is not the field's own name; `self` means the whole value |
//! | `#[core(none)]` | the core type has no such field: the default is written, and a value that is read is ignored |
//! | `#[later]` | like `#[core(none)]`, but a request that sets the field is refused, because it is not supported yet |
//! | `#[always("text")]`, `#[always(1)]` | the core type has no such field: this value is always written |
//! | `#[or_default]` | the core value is optional: if it is absent, the default is written |
//! | `#[unless_empty]` | a zero value in the core type is written as `None` |
//! | `#[left_out(flag)]` | a flag in the core type that records that the user omitted the field: it is then not written. With `#[unless_empty]` only a zero value is not written |
//! | `#[omitempty]`, `#[full]` | turns `omitempty` on or off for this field |
//! | `#[must]` | a zero value is converted, too, although it would otherwise count as omitted |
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
    let (mut show, mut take) = (Tokens::new(), Tokens::new());
    if let Fields::Named(fields) = &mut data.fields {
        for field in &mut fields.named {
            let rules = Rules::of(field, has("omitempty"))?;
            show.extend(rules.show(field));
            take.extend(rules.take(field));
        }
    }
    let name = &item.ident;
    let shown = core.map(|core| {
        quote! {
            impl crate::json::convert::Show<#name, crate::json::convert::Struct> for #core {
                fn show(&self) -> #name {
                    #name { #show }
                }
            }
        }
    });
    let taken = core.filter(|_| !has("show")).map(|core| {
        quote! {
            impl crate::json::convert::Take<#name, crate::json::convert::Struct> for #core {
                fn take(&mut self, json: #name) -> Result<(), crate::Refusal> {
                    #take
                    Ok(())
                }
            }
        }
    });
    Ok(quote! {
        #[derive(Clone, derive_more::Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        #item
        #shown
        #taken
    })
}

/// The attributes of a field.
struct Rules {
    /// The path in the core type: the argument of `#[core(...)]`, or the field's own name.
    place: Tokens,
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
        let mut off = |name: &str| {
            let at = field.attrs.iter().position(|a| a.path().is_ident(name))?;
            Some(field.attrs.remove(at))
        };
        let (mut place, later) = (argument(off("core"))?, off("later").is_some());
        let (always, range) = (argument(off("always"))?, argument(off("range"))?);
        let (or_default, must) = (off("or_default").is_some(), off("must").is_some());
        let left_out = argument(off("left_out"))?;
        let unless_empty = off("unless_empty").is_some();
        let (omit, full) = (off("omitempty").is_some(), off("full").is_some());
        let omit = omit || (omitempty && !full);
        if omit {
            field
                .attrs
                .push(parse_quote!(#[serde(skip_serializing_if = "crate::json::is_default")]));
        }
        if later {
            place = Some(quote!(none));
            field
                .attrs
                .push(parse_quote!(#[serde(deserialize_with = "crate::json::decode::later")]));
        }
        let ident = &field.ident;
        Ok(Self {
            place: place.unwrap_or_else(|| quote!(#ident)),
            always,
            range,
            or_default,
            unless_empty,
            left_out,
            optional: omit && !must,
        })
    }

    fn show(&self, field: &Field) -> Tokens {
        let (name, place) = (&field.ident, &self.place);
        let value = match (&self.always, place.to_string().as_str()) {
            (Some(Lit::Str(text)), _) => quote!(String::from(#text)),
            (Some(other), _) => quote!(#other),
            (None, "none") => quote!(Default::default()),
            (None, "self") if self.unless_empty => {
                quote!(crate::json::convert::unless_empty(
                    crate::json::convert::show(self)
                ))
            }
            (None, "self") => quote!(crate::json::convert::show(self)),
            (None, _) if self.or_default => {
                quote!(self.#place.as_ref().map(crate::json::convert::show).unwrap_or_default())
            }
            (None, _) if self.unless_empty && self.left_out.is_none() => {
                quote!(crate::json::convert::unless_empty(crate::json::convert::show(&self.#place)))
            }
            (None, _) => quote!(crate::json::convert::show(&self.#place)),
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

    fn take(&self, field: &Field) -> Tokens {
        let (name, place) = (&field.ident, &self.place);
        let core = match place.to_string().as_str() {
            _ if self.always.is_some() => return Tokens::new(),
            "none" => return Tokens::new(),
            "self" => quote!(self),
            _ => quote!(&mut self.#place),
        };
        let check = self
            .range
            .as_ref()
            .map(|range| quote!(crate::json::convert::check(json.#name, #range)?;));
        let flag = self
            .left_out
            .as_ref()
            .map(|flag| quote!(self.#flag = crate::json::is_default(&json.#name);));
        let take = quote!(#check crate::json::convert::take(#core, json.#name)?;);
        if self.optional {
            quote!(#flag if !crate::json::is_default(&json.#name) { #take })
        } else {
            quote!(#flag #take)
        }
    }
}

/// The argument of an attribute, if the field has it.
fn argument<T: Parse>(attribute: Option<Attribute>) -> syn::Result<Option<T>> {
    attribute.map(|given| given.parse_args()).transpose()
}
