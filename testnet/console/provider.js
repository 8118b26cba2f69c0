// An OpenID Connect provider that signs one subject in, and insists on PKCE and the client secret.
import { createHash, generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { run } from "./network.js";

export const CLIENT = { id: "console", secret: "a secret/with+signs" };

/** Makes NAME.pem and NAME.key with OpenSSL, and returns their paths. */
export async function certificate(directory, name, ...options) {
  const [certPath, keyPath] = ["pem", "key"].map((ending) => join(directory, `${name}.${ending}`));
  const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", keyPath];
  await run("openssl", ["req", "-x509", ...key, "-subj", `/CN=${name}`, "-days", "2", "-out", certPath, ...options]);
  return { certPath, keyPath };
}

/** Whatever is put into `provider.claims` replaces the claims of later ID tokens. */
export async function startProvider(directory, subject) {
  const { certPath, keyPath } = await certificate(directory, "provider", "-addext", "subjectAltName=IP:127.0.0.1");
  const { publicKey, privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  const server = createServer({ cert: await readFile(certPath), key: await readFile(keyPath) });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const issuer = `https://127.0.0.1:${server.address().port}`;
  const provider = { issuer, certPath, claims: {}, close: () => server.close().closeAllConnections() };
  const grants = new Map();

  const idToken = (nonce) => {
    const claims = { iss: issuer, aud: CLIENT.id, sub: subject, exp: Math.floor(Date.now() / 1000) + 600, nonce, ...provider.claims };
    const signed = [{ alg: "RS256", kid: "1" }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
    return `${signed}.${sign("sha256", Buffer.from(signed), privateKey).toString("base64url")}`;
  };

  const exchange = (form, authorization = "") => {
    const grant = grants.get(form.get("code"));
    grants.delete(form.get("code"));
    const client = new URLSearchParams(atob(authorization.replace("Basic ", "")).replace(":", "="));
    const challenge = createHash("sha256").update(form.get("code_verifier") ?? "").digest("base64url");
    // Like Okta, it refuses a client that is named in both header and body.
    const isValid = client.get(CLIENT.id) === CLIENT.secret && !form.has("client_id")
      && grant?.get("code_challenge") === challenge && grant.get("redirect_uri") === form.get("redirect_uri");
    return isValid && { id_token: idToken(grant.get("nonce")) };
  };

  server.on("request", async (request, response) => {
    const { pathname, searchParams } = new URL(request.url, issuer);
    const answer = (body) => response.writeHead(body ? 200 : 400).end(JSON.stringify(body || { error: "invalid_grant" }));
    if (pathname === "/authorize") {
      const code = randomUUID();
      grants.set(code, searchParams);
      response.writeHead(302, { location: `${searchParams.get("redirect_uri")}?code=${code}&state=${searchParams.get("state")}` }).end();
    } else if (pathname === "/token") {
      answer(exchange(new URLSearchParams(await text(request)), request.headers.authorization));
    } else if (pathname === "/keys") {
      answer({ keys: [{ ...publicKey.export({ format: "jwk" }), kid: "1", alg: "RS256", use: "sig" }] });
    } else {
      answer({ issuer, authorization_endpoint: `${issuer}/authorize`, token_endpoint: `${issuer}/token`, jwks_uri: `${issuer}/keys` });
    }
  });
  return provider;
}
