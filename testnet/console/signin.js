// The three ways in, and the ways out.
import assert from "node:assert/strict";
import { accessibilityFindings, close, newPage, press, signIn, text } from "./browser.js";
import { eventually } from "./network.js";
import { CLIENT, certificate, startProvider } from "./provider.js";

export async function aLinkWorksOnce({ browser, at }) {
  const { url } = await at.cresset("account", "link", "duty-officer");
  const page = await newPage(browser, new URL(url).origin);
  assert.equal((await fetch(url)).status, 200, "a chat program's preview");
  await page.goto(url);
  assert.deepEqual(await accessibilityFindings(page), []);
  await press(page, "Continue as duty-officer");
  assert.match(await text(page), /Situation/);
  await press(page, "Sign out");
  await page.goto("/inbox");
  assert.match(await text(page), /Sign in/);
  await page.goto(url);
  assert.match(await text(page), /expired or was used before/);
  await close(page);
}

export async function disablingAnAccountEndsItsSession({ browser, at }) {
  const { accounts } = await at.cresset("account", "add", "leaver", "--kind", "person", "--organisation", "National CERT");
  const page = await signIn(browser, at, "leaver");
  await at.cresset("account", "disable", accounts[0].id);
  await page.getByRole("status").getByText("Not receiving alerts").waitFor();
  await page.reload();
  assert.match(await text(page), /Sign in/);
  await close(page);
}

export async function anAuditorSeesTheLogOnly({ browser, at, ids }) {
  const page = await signIn(browser, at, "auditor");
  assert.equal(new URL(page.url()).pathname, "/log");
  assert.deepEqual(await page.getByRole("navigation", { name: "Pages" }).getByRole("link").allInnerTexts(), ["Log"]);
  assert.deepEqual(await accessibilityFindings(page), []);
  assert.equal((await page.goto(`/objects/${ids.phishing}`)).status(), 403);
  await close(page);
}

export async function certificatesAndSingleSignOnWork({ browser, lu }, test) {
  const provider = await startProvider(lu.directory, "subject-7");
  test.after(provider.close);
  const authority = await certificate(lu.directory, "staff");
  const issued = ["-CA", authority.certPath, "-CAkey", authority.keyPath, "-addext", "basicConstraints=critical,CA:FALSE"];
  const client = await certificate(lu.directory, "client", ...issued);
  const person = ["--kind", "person", "--organisation", "National CERT"];
  await lu.cresset("account", "add", "card-holder", ...person, "--certificate", client.certPath);
  await lu.cresset("account", "add", "staff-member", ...person, "--subject", "subject-7");
  await lu.reconfigure(`client_ca = "${authority.certPath}"
    [console.oidc]
    issuer = "${provider.issuer}"
    client_id = "${CLIENT.id}"
    client_secret_file = "${await lu.write("client.secret", `${CLIENT.secret}\n`)}"
    ca = "${provider.certPath}"
    networks = ["127.0.0.1/32"]\n`);
  const origin = await eventually("the console serves HTTPS", async () => {
    const { origin } = new URL((await lu.cresset("account", "link", "auditor")).url);
    return origin.startsWith("https:") && origin;
  });

  const holder = await newPage(browser, origin, { ignoreHTTPSErrors: true, clientCertificates: [{ origin, ...client }] });
  await holder.goto("/inbox");
  await press(holder, "Continue as card-holder");
  assert.equal(holder.url(), `${origin}/inbox`);

  const page = await newPage(browser, origin, { ignoreHTTPSErrors: true });
  const refusals = [[{ nonce: "other" }, /failed/], [{ aud: "other" }, /failed/], [{ sub: "stranger" }, /No enabled account/]];
  for (const [claims, expected] of [...refusals, [{}, /Warnings between hubs/]]) {
    provider.claims = claims;
    await page.goto("/alerts");
    await press(page, "Use single sign-on", "link");
    assert.match(await text(page), expected);
  }
  await page.goto("/signin/callback?code=1&state=2");
  assert.match(await text(page), /not started in this browser/);
  page.faults = page.faults.filter((fault) => !fault.startsWith(`request to ${provider.issuer}/authorize`));
  await close(holder, page);
}
