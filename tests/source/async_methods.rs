//! `#[async_trait]` multiplies the time of the type check (`libs/macros/src/lib.rs`). tonic exports it too.

#[test]
fn the_product_does_not_use_async_trait() {
    assert!(
        !super::product_sources(&|_| true).contains("async_trait]"),
        "replace #[async_trait] by #[ozone_macros::boxed_async]"
    );
}
