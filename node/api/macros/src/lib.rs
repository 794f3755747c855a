//! The attribute for implementations of gRPC services. It replaces `async_trait`, and compiles faster.
//!
//! `async_trait` gives each method bounds on lifetimes. With such bounds, the compiler proves again in each method that
//! all parts of a node are `Send` and `Sync`. In a function without bounds, it reuses its proofs.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::{Error, FnArg, ImplItem, ItemImpl, ReturnType, parse_macro_input, parse_quote};

/// Moves the body of each method into a function without bounds that returns a boxed future. The method only forwards.
#[proc_macro_attribute]
pub fn service(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    expand(parse_macro_input!(item as ItemImpl)).unwrap_or_else(|error| error.into_compile_error().into())
}

fn expand(mut service: ItemImpl) -> Result<TokenStream, Error> {
    let Some((_, service_trait, _)) = service.trait_.clone() else {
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
