// Attachments, from a sensor report on the map to the saved file.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { close, press, shows, signIn, text } from "./browser.js";
import { inspect } from "./pages.js";

const CONTENT = `<!doctype html><script>alert("rendered")</script>${"sample ".repeat(400_000)}`;

export async function aRecordingIsFetchedFromTheMapAndNeverRendered({ browser, at, ee, ids }) {
  const file = await ee.write("anchor noise.html", CONTENT);
  const add = async (title, label) => {
    const options = ["--kind", "sensor", "--label", label, "--to", "AT", "--about", ids.sensor, "--media-type", "text/html"];
    const [{ uuid }] = (await ee.cresset("object", "attachment", "add", file, "--title", title, ...options)).objects;
    await at.receive(uuid);
    return uuid;
  };
  const [id, red] = [await add("Anchor <b>noise</b>", "amber"), await add("Vessel close up", "red")];

  const page = await signIn(browser, at, "analyst");
  const findings = await inspect(page, "map-with-attachment");
  await press(page, /^Attachments about Anchor dragged/, "link");
  assert.match(await text(page), /Anchor <b>noise<\/b>\s+Estonia[^]*At its origin/);
  findings.push(...(await inspect(page, "attachments-of-an-alert")));
  await page.goto(`/alerts/${ids.sensor}`);
  findings.push(...(await inspect(page, "alert-with-attachment")));
  await press(page, "Anchor <b>noise</b>", "link");
  findings.push(...(await inspect(page, "attachment")));
  await press(page, "Fetch from Estonia");
  await shows(page, /At this hub[^]*2\.7 MiB/);
  findings.push(...(await inspect(page, "attachment-here")));
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name: "Download" }).click()]);
  assert.equal(download.suggestedFilename(), "TLP-AMBER_file.bin");
  assert.ok((await readFile(await download.path(), "utf8")) === CONTENT, "the file differs");
  await page.goto(`/objects/${id}`);
  assert.equal(new URL(page.url()).pathname, `/attachments/${id}`);

  const cleared = await signIn(browser, at, "duty-officer");
  await cleared.goto("/attachments");
  assert.doesNotMatch(await text(cleared), /Vessel close up/);
  assert.equal((await cleared.goto(`/attachments/${red}/content`)).status(), 404);
  assert.deepEqual(findings, []);
  await close(page, cleared);
}
