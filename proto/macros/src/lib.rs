//! Macros that keep the compiler from proving again and again that all parts of a node are `Send` and `Sync`.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::{Error, FnArg, ImplItem, ItemImpl, ItemStruct, ReturnType, parse_macro_input, parse_quote};

/// Proves once that a struct is `Send` and `Sync`. Otherwise the compiler visits all types in it for each future that holds it.
///
/// ```compile_fail,E0277
/// #[derive(quorus_macros::SendSync)]
/// struct Counter(std::cell::Cell<u8>);
/// ```
#[proc_macro_derive(SendSync)]
pub fn send_sync(item: TokenStream) -> TokenStream {
    let ItemStruct { ident, fields, .. } = parse_macro_input!(item);
    let types = fields.iter().map(|field| &field.ty);
    // SAFETY: this compiles only if each field is `Send` and `Sync`, and the struct is not generic.
    TokenStream::from(quote! {
        const _: fn(&(#(#types,)*)) -> &(dyn Send + Sync) = |fields| fields;
        unsafe impl Send for #ident {}
        unsafe impl Sync for #ident {}
    })
}

/// Replaces `async_trait` for implementations of gRPC services. That gives each method bounds on lifetimes, under which the
/// compiler reuses no proofs. Here the method only forwards to a function without bounds.
#[proc_macro_attribute]
pub fn service(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    expand(parse_macro_input!(item as ItemImpl)).unwrap_or_else(|error| error.into_compile_error().into())
}

fn expand(mut service: ItemImpl) -> Result<TokenStream, Error> {
    let Some((service_trait, _)) = service.trait_.clone() else {
        return Err(Error::new_spanned(&service.self_ty, "expected `impl SERVICE for TYPE`"));
    };
    let (mut declarations, mut handlers) = (Vec::new(), Vec::new());
    for item in &mut service.items {
        let ImplItem::Fn(method) = item else { continue };
        let (Some(FnArg::Receiver(receiver)), Some(FnArg::Typed(request)), ReturnType::Type(_, answer)) =
            (method.sig.inputs.first(), method.sig.inputs.last(), &method.sig.output)
        else {
            return Err(Error::new_spanned(&method.sig, "expected `async fn NAME(&self, REQUEST) -> ANSWER`"));
        };
        let (name, request_type, attributes, body) = (&method.sig.ident, &request.ty, &method.attrs, &method.block.stmts);
        let handler = format_ident!("boxed_{name}");
        declarations.push(quote! { fn #handler(&self, request: #request_type) -> ::futures::future::BoxFuture<'_, #answer>; });
        handlers.push(quote! {
            #(#attributes)*
            fn #handler(#receiver, #request) -> ::futures::future::BoxFuture<'_, #answer> {
                Box::pin(async move {
                    // The first `return` gives the block its type, so that the body can coerce to it.
                    if let Some(answer) = None::<#answer> {
                        return answer;
                    }
                    #(#body)*
                })
            }
        });
        *method = parse_quote! {
            fn #name<'this, 'call>(&'this self, request: #request_type) -> ::futures::future::BoxFuture<'call, #answer>
            where
                'this: 'call,
                Self: 'call,
            {
                self.#handler(request)
            }
        };
    }
    let implementer = &service.self_ty;
    // In a subtrait, the handlers can name the associated types of the service.
    Ok(quote! {
        const _: () = {
            trait Handlers: #service_trait { #(#declarations)* }
            impl Handlers for #implementer { #(#handlers)* }
            #service
        };
    }
    .into())
}
