//! Lists the keys of a bucket and their sizes, page by page. After the `put_and_get` example:
//!
//! ```sh
//! cargo run --example list -- 127.0.0.1:9862 examples demo
//! ```

use std::error::Error;

use ozone_client::objects::Page;
use ozone_client::{Client, ClientConfig};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [om, volume, bucket] = args.as_slice() else {
        return Err("usage: list OM_HOST:PORT VOLUME BUCKET".into());
    };
    let client = Client::connect(ClientConfig::new(vec![om.clone()])).await?;

    let mut page = Page {
        limit: 100,
        ..Page::default()
    };
    loop {
        let (keys, more) = client.objects().list_keys(volume, bucket, &page).await?;
        for key in keys {
            println!("{}\t{}", key.data_size, key.key_name);
            page.start = key.key_name;
        }
        if !more {
            break;
        }
    }

    client.close().await;
    Ok(())
}
