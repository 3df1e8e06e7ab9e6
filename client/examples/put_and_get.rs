//! Writes the key `examples/demo/hello.txt` and reads it back. With `ozone up` running:
//!
//! ```sh
//! cargo run --example put_and_get -- 127.0.0.1:9862
//! ```

mod support;

use std::error::Error;

use ozone_client::objects::{KeyName, NewKey};
use ozone_client::{Client, ClientConfig};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let om = std::env::args()
        .nth(1)
        .ok_or("usage: put_and_get OM_HOST:PORT")?;
    let client = Client::connect(ClientConfig::new(vec![om])).await?;
    let objects = client.objects();
    let name = KeyName {
        volume: "examples",
        bucket: "demo",
        key: "hello.txt",
    };
    support::ensure_bucket(objects, name.volume, name.bucket).await?;

    // The source can be any `AsyncRead`, such as a `tokio::fs::File`.
    let source = "Hello, Ozone!".as_bytes();
    let size = objects.put_key(name, source, NewKey::default()).await?;
    println!("wrote {size} bytes to {}", name.key);

    let (info, reader) = objects.get_key(name).await?;
    let content = reader.read(0, info.data_size.try_into()?).await?;
    println!("read: {}", String::from_utf8_lossy(&content));

    client.close().await;
    Ok(())
}
