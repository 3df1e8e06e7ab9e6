//! Async methods that return boxed futures, for traits that are used as `dyn` and for quick rebuilds.
//!
//! The crate `async-trait` puts the body of a method under bounds such as `'life0: 'async_trait`. Under such bounds, rustc
//! does not use its global cache of proofs. It then proves `Send` for all nested futures again in each method
//! (rust-lang/rust#157595). [`macro@boxed_async`] writes the same signatures, and moves each body to a function without bounds.
//!
//! The type of an ordinary future contains all futures that it awaits, and rustc compiles their bodies where the outermost is
//! polled. An edit of one `async fn` thus recompiles all its callers, and every other future that shares a unit with them.
//! A method that returns a `dyn Future` is compiled in its own module, and its callers do not change with it.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Error, FnArg, Ident, ImplItem, ImplItemFn, Item, ItemImpl, ItemTrait, Lifetime, Pat, Path,
    ReceiverKind, Result, ReturnType, Signature, TraitItem, Type, TypeImplTrait, TypePath,
    TypeReference, Visibility, parse_macro_input, parse_quote,
};

/// Makes the `async` methods of a trait, or of its implementation, return boxed futures that are `Send`.
///
/// It also implements the traits that tonic and s3s declare with `async-trait`. The implementing type must belong to the
/// calling crate. A method takes `self` by reference, and has neither generic parameters nor a default body.
///
/// On an inherent `impl`, it boxes the `async` methods that other modules can call, except the generic ones.
///
/// ```
/// use ozone_macros::boxed_async;
///
/// #[boxed_async]
/// trait Log {
///     async fn append(&mut self, line: &str) -> usize;
/// }
///
/// struct InMemory(String);
///
/// #[boxed_async]
/// impl Log for InMemory {
///     async fn append(&mut self, line: &str) -> usize {
///         self.0.push_str(line);
///         self.0.len()
///     }
/// }
///
/// let log: &mut dyn Log = &mut InMemory(String::new());
/// let mut context = std::task::Context::from_waker(std::task::Waker::noop());
/// assert_eq!(log.append("one").as_mut().poll(&mut context), 3.into());
/// ```
#[proc_macro_attribute]
pub fn boxed_async(_: TokenStream, item: TokenStream) -> TokenStream {
    let expanded = match parse_macro_input!(item as Item) {
        Item::Trait(item) => expand_trait(item),
        Item::Impl(item) => expand_impl(item),
        other => Err(Error::new_spanned(other, MISPLACED)),
    };
    expanded.unwrap_or_else(|error| error.into_compile_error().into())
}

const MISPLACED: &str = "boxed_async belongs on a trait or an impl block";

fn expand_trait(mut item: ItemTrait) -> Result<TokenStream> {
    for member in &mut item.items {
        if let TraitItem::Fn(method) = member
            && method.sig.asyncness.is_some()
        {
            if let Some(body) = &method.default {
                let message = "move the default body to the implementations";
                return Err(Error::new_spanned(body, message));
            }
            bind_lifetimes(&mut method.sig)?;
        }
    }
    Ok(quote!(#item).into())
}

fn expand_impl(mut item: ItemImpl) -> Result<TokenStream> {
    let Some((path, _)) = &item.trait_ else {
        return Ok(expand_inherent(item));
    };
    let types = item.items.iter().filter_map(|member| match member {
        ImplItem::Type(it) => Some(it.ident.clone()),
        _ => None,
    });
    let mut associated = AssociatedTypes {
        owner: path,
        names: types.collect(),
    };
    let mut bodies = Vec::new();
    for member in &mut item.items {
        if let ImplItem::Fn(method) = member
            && method.sig.asyncness.is_some()
        {
            let mut body = split_off_body(method, path);
            associated.visit_impl_item_fn_mut(&mut body);
            bodies.push(body);
            bind_lifetimes(&mut method.sig)?;
        }
    }
    let (generics, _, bounds) = item.generics.split_for_impl();
    let implementor = &item.self_ty;
    Ok(quote!(#item impl #generics #implementor #bounds { #(#bodies)* }).into())
}

fn expand_inherent(mut item: ItemImpl) -> TokenStream {
    for member in &mut item.items {
        if let ImplItem::Fn(method) = member
            && method.sig.asyncness.is_some()
            && !matches!(method.vis, Visibility::Inherited)
            && !is_generic(&mut method.sig)
        {
            box_body(method);
        }
    }
    quote!(#item).into()
}

fn is_generic(signature: &mut Signature) -> bool {
    struct HasImplTrait(bool);
    impl VisitMut for HasImplTrait {
        fn visit_type_impl_trait_mut(&mut self, _: &mut TypeImplTrait) {
            self.0 = true;
        }
    }
    let mut found = HasImplTrait(false);
    found.visit_signature_mut(signature);
    found.0 || !signature.generics.params.is_empty()
}

/// Returns an inherent method with the body of `method`, which then only calls it.
fn split_off_body(method: &mut ImplItemFn, owner: &Path) -> ImplItemFn {
    let mut body = method.clone();
    box_body(&mut body);
    let owner = owner.segments.last().map(|it| it.ident.to_string());
    let prefix = owner.unwrap_or_default().to_lowercase();
    body.sig.ident = format_ident!("{prefix}_{}", method.sig.ident);

    let name = &body.sig.ident;
    let receiver = method.sig.receiver().map(|it| it.self_token).into_iter();
    let (arguments, _) = name_parameters(&mut method.sig);
    method.block = parse_quote!({ Self::#name(#(#receiver,)* #(#arguments),*) });
    body
}

/// Replaces the pattern of each parameter but `self` by a name. Returns the names and the patterns.
fn name_parameters(signature: &mut Signature) -> (Vec<Ident>, Vec<Pat>) {
    let inputs = signature.inputs.iter_mut().enumerate();
    inputs
        .filter_map(|(index, input)| {
            let FnArg::Typed(input) = input else {
                return None;
            };
            let name = format_ident!("argument_{index}");
            let pattern = std::mem::replace(&mut *input.pat, parse_quote!(#name));
            Some((name, pattern))
        })
        .unzip()
}

/// Turns an `async` method into one that returns a boxed future, with one lifetime and no bounds.
fn box_body(method: &mut ImplItemFn) {
    let (names, patterns) = name_parameters(&mut method.sig);
    method.sig.generics = parse_quote!(<'future>);
    for input in &mut method.sig.inputs {
        match outer_lifetime(input) {
            Some(lifetime) => _ = lifetime.get_or_insert(parse_quote!('future)),
            None => OutermostLifetimes.visit_fn_arg_mut(input),
        }
    }
    OutermostLifetimes.visit_return_type_mut(&mut method.sig.output);
    let output = box_output(&mut method.sig);
    let receiver = method.sig.receiver().map(|it| it.self_token).into_iter();
    let statements = &method.block.stmts;
    method.block = parse_quote!({
        Box::pin(async move {
            // An async block cannot declare its type, which coercions in the body need.
            if let Some(output) = None::<#output> {
                return output;
            }
            // As in an `async fn`, the future also owns the parts that a pattern or the body ignores.
            #(let _ = &#receiver;)*
            #(let #names = #names; let #patterns = #names;)*
            #(#statements)*
        })
    });
}

/// Names elided lifetimes `'future`. A reference implies that the lifetimes behind it last as long.
struct OutermostLifetimes;

impl VisitMut for OutermostLifetimes {
    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert(parse_quote!('future));
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('future);
        }
    }
}

/// Returns the place for the lifetime of a parameter that is a reference.
fn outer_lifetime(input: &mut FnArg) -> Option<&mut Option<Lifetime>> {
    match input {
        FnArg::Receiver(receiver) => match &mut receiver.kind {
            ReceiverKind::Reference(_, lifetime, _) => Some(lifetime),
            _ => None,
        },
        FnArg::Typed(input) => match &mut *input.ty {
            Type::Reference(reference) => Some(&mut reference.lifetime),
            _ => None,
        },
    }
}

/// Replaces `async` by a boxed future of the lifetime `'future`. Returns the type of its output.
fn box_output(signature: &mut Signature) -> Type {
    let output = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => Type::clone(output),
    };
    signature.asyncness = None;
    signature.output =
        parse_quote!(-> ::std::pin::Pin<Box<dyn Future<Output = #output> + Send + 'future>>);
    output
}

/// Writes the signature that `async-trait` declares: each elided lifetime is a parameter that outlives the future.
fn bind_lifetimes(signature: &mut Signature) -> Result<()> {
    if !signature.generics.params.is_empty() {
        let message = "a boxed method has no generic parameters: elide lifetimes, and use dyn";
        return Err(Error::new_spanned(&signature.generics, message));
    }
    let mut elided = ElidedLifetimes::default();
    for input in &mut signature.inputs {
        if let Some(lifetime) = outer_lifetime(input) {
            lifetime.get_or_insert(parse_quote!('_));
        }
        elided.visit_fn_arg_mut(input);
    }
    let names = elided.names;
    signature.generics = parse_quote!(<#(#names,)* 'future>);
    signature.generics.where_clause = Some(parse_quote!(where #(#names: 'future,)* Self: 'future));
    box_output(signature);
    Ok(())
}

/// Gives each elided lifetime a name.
#[derive(Default)]
struct ElidedLifetimes {
    names: Vec<Lifetime>,
}

impl VisitMut for ElidedLifetimes {
    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert(parse_quote!('_));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            lifetime.ident = format_ident!("elided_{}", self.names.len());
            self.names.push(lifetime.clone());
        }
    }
}

/// Rewrites `Self::Name`, which is ambiguous outside the implementation of the trait `owner`.
struct AssociatedTypes<'a> {
    owner: &'a Path,
    names: Vec<Ident>,
}

impl VisitMut for AssociatedTypes<'_> {
    fn visit_type_path_mut(&mut self, it: &mut TypePath) {
        visit_mut::visit_type_path_mut(self, it);
        if let [first, name] = Vec::from_iter(&it.path.segments)[..]
            && first.ident == "Self"
            && self.names.contains(&name.ident)
        {
            let owner = self.owner;
            *it = parse_quote!(<Self as #owner>::#name);
        }
    }
}
