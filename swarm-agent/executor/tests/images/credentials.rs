//! Registries that give their images only to those who log in.

use super::*;

/// `user:secret`.
const PASSWORD: &str = "Basic dXNlcjpzZWNyZXQ=";
const ACCESS_TOKEN: &str = "Bearer granted";

/// Stands before a registry and lets requests with this `Authorization` pass. Grants an access token for the identity token `se+cret`.
async fn guard(registry: &str, wanted: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let registry = registry.to_owned();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(answer(client, registry.clone(), wanted));
        }
    });
    address
}

async fn answer(mut client: TcpStream, registry: String, wanted: &str) -> std::io::Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.read_u8().await?.into());
    }
    if head.contains(wanted) {
        let mut registry = TcpStream::connect(registry).await?;
        let head = head.replace("\r\n\r\n", "\r\nConnection: close\r\n\r\n");
        registry.write_all(head.as_bytes()).await?;
        return tokio::io::copy(&mut registry, &mut client).await.map(drop);
    }
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut form = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    client.read_exact(&mut form).await?;
    let known = "grant_type=refresh_token&refresh_token=se%2Bcret&service=guard&scope=repository%3Aapp%3Apull&";
    let answer = if head.starts_with("POST /token ") && form.starts_with(known.as_bytes()) {
        "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{\"access_token\":\"granted\"}".to_owned()
    } else {
        let (scheme, _) = wanted.split_once(' ').unwrap();
        format!(
            "HTTP/1.1 401 Unauthorized\r\nConnection: close\r\n\
             WWW-Authenticate: {scheme} realm=\"http://{}/token\",service=\"guard\"\r\n\r\n",
            client.local_addr()?
        )
    };
    client.write_all(answer.as_bytes()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_image_is_pulled_with_a_password_or_a_token() {
    let world = World::new().await;
    let executor = world.connect().await;
    let password = |password: &str| RegistryCredentials::Password {
        username: "user".into(),
        password: password.into(),
    };
    let token = |token: &str| RegistryCredentials::IdentityToken(token.into());
    let access = |token: &str| RegistryCredentials::AccessToken(token.into());
    for (wanted, tag, wrong, right) in [
        (ACCESS_TOKEN, "server", token("other"), token("se+cret")),
        (ACCESS_TOKEN, "stubborn", access("other"), access("granted")),
        (PASSWORD, "exit7", password("other"), password("secret")),
    ] {
        let image = format!("{}/app:{tag}", guard(&world.registry, wanted).await);
        let pull = async |auth| {
            let image = image.clone();
            within(executor.pull(&PullRequest { image, auth })).await
        };
        for auth in [None, Some(wrong)] {
            let error = pull(auth).await.unwrap_err().to_string();
            assert!(error.contains("pull access denied"), "{error}");
        }
        let outcome = pull(Some(right)).await.unwrap();
        assert!(matches!(outcome, PullOutcome::Pulled(_)), "{outcome:?}");
    }
}
