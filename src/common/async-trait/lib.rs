//! `#[async_trait]`, which boxes the futures of a trait's `async fn`s so that the trait can be used as `dyn`.
//!
//! The `async-trait` crate gives each argument its own lifetime and relates them in a `where` clause. With such a clause
//! rustc proves `Send` anew for each `impl` (rust-lang/rust#157595), which was half of the time to check the API
//! server. Here all arguments share one lifetime. Once rustc caches those proofs, that crate can replace this one.

use proc_macro::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Block, FnArg, ImplItem, Item, Lifetime, ParenthesizedGenericArguments, Pat, ReceiverKind,
    ReturnType, Signature, TraitItem, Type, TypeFnPtr, TypeReference, parse_macro_input,
    parse_quote,
};

/// Goes on a trait and on each of its implementations. The futures are `Send`, except with `#[async_trait(?Send)]`.
#[proc_macro_attribute]
pub fn async_trait(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let is_send = match &*arguments.to_string() {
        "" => true,
        "?Send" | "? Send" => false,
        _ => return quote!(compile_error!("expected `?Send`");).into(),
    };
    let mut item = parse_macro_input!(item as Item);
    match &mut item {
        Item::Trait(definition) => {
            for item in &mut definition.items {
                if let TraitItem::Fn(method) = item {
                    box_future(&mut method.sig, method.default.as_mut(), is_send);
                }
            }
        }
        Item::Impl(implementation) => {
            for item in &mut implementation.items {
                if let ImplItem::Fn(method) = item {
                    box_future(&mut method.sig, Some(&mut method.block), is_send);
                }
            }
        }
        _ => return quote!(compile_error!("expected a trait or its implementation");).into(),
    }
    item.into_token_stream().into()
}

fn box_future(signature: &mut Signature, body: Option<&mut Block>, is_send: bool) {
    if signature.asyncness.take().is_none() {
        return;
    }
    NameLifetimes.visit_signature_mut(signature);
    signature.generics.params.insert(0, parse_quote!('future));
    let output: Type = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => (**output).clone(),
    };
    let send = is_send.then(|| quote!(+ Send));
    signature.output =
        parse_quote!(-> ::std::pin::Pin<Box<dyn Future<Output = #output> #send + 'future>>);
    let Some(body) = body else { return };

    // As in an `async fn`, the future owns every argument, even an unused one, and drops them in reverse order.
    let mut moves = quote!();
    for (index, argument) in signature.inputs.iter_mut().enumerate() {
        moves.extend(match argument {
            FnArg::Receiver(receiver) => {
                let name = receiver.self_token;
                quote!(let _ = &#name;)
            }
            FnArg::Typed(argument) => {
                let name = match &*argument.pat {
                    Pat::Ident(pattern) => pattern.ident.clone(),
                    _ => format_ident!("__argument{index}"),
                };
                let pattern = std::mem::replace(&mut *argument.pat, parse_quote!(#name));
                match pattern {
                    Pat::Ident(_) => quote!(let #pattern = #name;),
                    _ => quote!(let #name = #name; let #pattern = #name;),
                }
            }
        });
    }
    let statements = &body.stmts;
    body.stmts = parse_quote! {
        Box::pin(async move {
            // An `async` block cannot declare its type, which `?` and coercions need.
            if let Some(output) = None::<#output> {
                return output;
            }
            #moves
            #(#statements)*
        })
    };
}

/// Replaces the elided lifetimes of a signature with `'future`.
struct NameLifetimes;

impl VisitMut for NameLifetimes {
    fn visit_receiver_kind_mut(&mut self, kind: &mut ReceiverKind) {
        if let ReceiverKind::Reference(_, lifetime, _) = kind {
            lifetime.get_or_insert(parse_quote!('future));
        }
        visit_mut::visit_receiver_kind_mut(self, kind);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert(parse_quote!('future));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('future);
        }
    }

    // Those in `Fn(&T)` and `fn(&T)` belong to the callback.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut ParenthesizedGenericArguments) {
    }

    fn visit_type_fn_ptr_mut(&mut self, _: &mut TypeFnPtr) {}
}
