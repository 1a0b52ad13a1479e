import { execFileSync } from "node:child_process";
import { appendFileSync, cpSync, mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { peers } from "./peers";
import {
  expect,
  expectAccessible,
  expectNoSidewaysScroll,
  open,
  state,
  test,
  unheard,
} from "./test";

const ROOT = join(import.meta.dirname, "../../..");
const PROGRAMS = process.env.ATELIER_PROGRAMS ?? join(ROOT, "target/debug");

/** Runs the CLI against the first node, whose gRPC port follows its HTTP port. */
function atelier(...words: string[]): void {
  const endpoint = new URL(peers[0] ?? "");
  endpoint.port = String(Number(endpoint.port) + 1);
  execFileSync(join(PROGRAMS, "atelier"), ["--endpoints", endpoint.origin, ...words]);
}

/** Writes a rank 1 LoRA for one layer of the toy model. */
function writeLora(path: string): void {
  const [layer, dim] = ["diffusion_model.layers.0.attention.to_q", 192];
  const tensor = (shape: number[], index: number) => ({
    dtype: "F32",
    shape,
    data_offsets: [index * dim * 4, (index + 1) * dim * 4],
  });
  const header = JSON.stringify({
    [`${layer}.lora_A.weight`]: tensor([1, dim], 0),
    [`${layer}.lora_B.weight`]: tensor([dim, 1], 1),
  });
  const length = new BigUint64Array([BigInt(header.length)]);
  const weights = new Float32Array(2 * dim).fill(0.01);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(
    path,
    Buffer.concat([Buffer.from(length.buffer), Buffer.from(header), Buffer.from(weights.buffer)]),
  );
}

test("a version is rolled out, compared, promoted and rolled back", async ({ page }, info) => {
  test.setTimeout(300_000);
  const slow = { timeout: 120_000 };
  const source = info.outputPath("model");
  cpSync(join(ROOT, "node/diffusion/toy/model"), source, { recursive: true });
  appendFileSync(join(source, "vae/config.json"), "\n");
  // A busy machine must not cause a rollback.
  atelier("config", "set", "models.slowdown_percent_max=0");
  atelier("model", "adopt", "v1");
  atelier("model", "add", "v2", source);

  await open(page, "#/cluster");
  const [panel, dialog] = [page.locator("#models"), page.getByRole("dialog")];
  const nodes = panel.getByRole("group", { name: "Version of each node" }).locator("tbody tr");
  const confirm = async () => {
    await dialog.getByRole("button", { name: "Confirm" }).click();
    await expect(dialog).toBeHidden();
  };
  await panel.getByRole("button", { name: "Roll out: v2" }).click();
  await dialog.getByLabel("Canary share").fill("25");
  await dialog.getByRole("checkbox").check();
  await expect(dialog.locator("code")).toHaveText("atelier model rollout v2 --share 25 --manual");
  await expectAccessible(page);
  await confirm();

  await expect(panel.getByRole("status")).toHaveText("canary", slow);
  await expect(panel).toContainText("25 % of the jobs");
  const images = panel.getByRole("list", { name: "Probe images" }).getByRole("img");
  await expect(images).toHaveCount(8);
  for (const image of await images.all()) await expect(image).toHaveJSProperty("naturalWidth", 128);
  await expectAccessible(page);
  await panel.screenshot({ path: info.outputPath("canary.png") });

  await panel.getByRole("button", { name: "Promote" }).click();
  await confirm();
  await expect(panel.getByRole("status")).toHaveText("succeeded", slow);
  await expect(nodes.filter({ hasText: "v2" })).toHaveCount(peers.length);

  await panel.getByRole("button", { name: "Roll back" }).click();
  await confirm();
  await expect(panel).toContainText("Rollout from v2 to v1");
  await expect(panel.getByRole("status")).toHaveText("succeeded", slow);
  await expect(nodes.filter({ hasText: "v1" })).toHaveCount(peers.length);

  await page.setViewportSize({ width: 375, height: 700 });
  await panel.getByRole("button", { expanded: false }).click();
  await page.getByRole("button", { name: "中文" }).click();
  await expect(panel).toContainText("发布：从 v2 到 v1");
  await expectNoSidewaysScroll(page);
  atelier("model", "remove", "v2");
  atelier("config", "set", "models.slowdown_percent_max=default");
});

test("a LoRA is picked with a weight, and the job uses it", async ({ page }, info) => {
  const file = info.outputPath("ink.safetensors");
  writeLora(file);
  atelier("lora", "add", "ink", file);

  await open(page);
  const prompt = unheard("a cat");
  await page.getByLabel("Prompt", { exact: true }).fill(prompt);
  await page.getByLabel("LoRAs").selectOption("ink");
  const weight = page.getByLabel("Weight of ink");
  await weight.clear();
  await weight.pressSequentially("-0.05");
  await expectAccessible(page);
  await page.screenshot({ path: info.outputPath("picker.png") });
  await page.getByRole("button", { name: "Generate", exact: true }).click();

  const row = page.locator("li[data-job]", { hasText: prompt });
  await expect(state(row)).toContainText("Done", { timeout: 60_000 });
  const job = await page.request.get(
    `${peers[0]}/api/v1/jobs/${await row.getAttribute("data-job")}`,
  );
  expect((await job.json()).loras).toEqual([{ name: "ink", weight: -0.05 }]);
  await page.getByRole("button", { name: "Remove ink" }).click();
  await expect(page.getByLabel("Prompt", { exact: true })).toHaveValue(prompt);
  atelier("lora", "remove", "ink");
});
