import type { Locator, Page } from "@playwright/test";
import type { Takes } from "../src/wire";
import { peers } from "./peers";
import { type Asked, follow, png, sizeOf } from "./pictures";
import {
  expect,
  expectAccessible,
  expectNoSidewaysScroll,
  open,
  state,
  test,
  unheard,
} from "./test";

const SKY = png(192, 128, [90, 140, 220]);

const field = (page: Page, label: string) => page.getByLabel(label, { exact: true });
const button = (within: Page | Locator, name: string) =>
  within.getByRole("button", { name, exact: true });
const section = (page: Page, title: string) => page.locator("summary", { hasText: title });
const choose = (page: Page, input: string, buffer: Buffer, name = `${input}.png`) =>
  page.locator(`input[data-for="${input}"]`).setInputFiles({ name, mimeType: "image/png", buffer });
const zoom = (page: Page) => page.getByRole("button", { name: "Show the whole image" });

test.beforeEach(async ({ request }) => {
  const takes = async () => (await request.get(`${peers[0]}/api/v1/capabilities`)).json();
  const available = { options: { mask_area: { available: true } } };
  await expect.poll(takes, { timeout: 30_000 }).toMatchObject(available);
});

/** Returns a PNG of 192 × 128 whose right half has this grey, and whose left half is black. */
async function halves(page: Page, level: number): Promise<Buffer> {
  const url = await page.evaluate((level) => {
    const canvas = Object.assign(document.createElement("canvas"), { width: 192, height: 128 });
    const context = canvas.getContext("2d") as CanvasRenderingContext2D;
    context.fillRect(0, 0, 192, 128);
    context.fillStyle = `rgb(${level} ${level} ${level})`;
    context.fillRect(96, 0, 96, 128);
    return canvas.toDataURL();
  }, level);
  return Buffer.from(url.split(",")[1] ?? "", "base64");
}

/** Returns the grey levels of a PNG, and the box around its pixels that are not black. */
function measure(page: Page, file: Buffer | undefined) {
  return page.evaluate(async (base64) => {
    const bytes = Uint8Array.from(atob(base64), (sign) => sign.charCodeAt(0));
    const image = await createImageBitmap(new Blob([bytes]));
    const context = new OffscreenCanvas(image.width, image.height).getContext("2d");
    context?.drawImage(image, 0, 0);
    const data = context?.getImageData(0, 0, image.width, image.height).data ?? [];
    const reds = [...data].filter((_, at) => at % 4 === 0);
    const lit = reds.flatMap((level, at) => (level > 0 ? [at] : []));
    const [xs, ys] = [lit.map((at) => at % image.width), lit.map((at) => (at / image.width) | 0)];
    const span = (all: number[]) => ({
      middle: (Math.min(...all) + Math.max(...all) + 1) / 2,
      length: Math.max(...all) + 1 - Math.min(...all),
    });
    return { levels: [...new Set(reds)].sort((a, b) => a - b), x: span(xs), y: span(ys) };
  }, file?.toString("base64") ?? "");
}

/** Opens the painter, and returns a function from fractions of its stage to the window. */
async function openPainter(page: Page, image = SKY) {
  await choose(page, "source", image);
  await button(page, "Paint a mask …").click();
  await expect(page.getByRole("application")).toHaveAttribute("aria-busy", "false");
  const box = await page.locator(".mask-stage").boundingBox();
  if (!box) throw new Error("the painter is not shown");
  const [width, height] = sizeOf(image);
  const scale = Math.min(box.width / width, box.height / height);
  return (x: number, y: number) => ({
    x: box.x + box.width / 2 + (x - 0.5) * width * scale,
    y: box.y + box.height / 2 + (y - 0.5) * height * scale,
  });
}

async function generate(page: Page, asked: Asked, what: string): Promise<Locator> {
  const [prompt, before] = [unheard(what), asked.orders.length];
  await field(page, "Prompt").fill(prompt);
  await field(page, "Steps").fill("2");
  await button(page, "Generate").click();
  await expect.poll(() => asked.orders.length).toBe(before + 1);
  return page.locator("li[data-job]", { hasText: prompt }).first();
}

async function reuse(page: Page, row: Locator): Promise<void> {
  await row.getByRole("button", { name: /^Enlarge/ }).click();
  await button(page.getByRole("dialog"), "Reuse parameters").click();
}

async function chooseSmallSize(page: Page): Promise<void> {
  await field(page, "Size").selectOption("custom");
  await field(page, "Width").fill("96");
  await field(page, "Height").fill("64");
}

/** The demo has no ControlNet. */
async function chooseControlNet(page: Page): Promise<void> {
  await page.route("**/api/v1/capabilities", async (route) => {
    const response = await route.fetch();
    const json: Takes = { ...(await response.json()), controlnets: ["union"] };
    await route.fulfill({ response, json });
  });
  await open(page);
  await section(page, "ControlNet").click();
  await field(page, "ControlNet model").selectOption("union");
}

test("a stroke lands under the pointer after zooming and panning", async ({ page }) => {
  const asked = await follow(page);
  await open(page);
  const at = await openPainter(page);
  await button(page, "Zoom in").click();
  await expect(zoom(page)).toHaveText("1.5×");
  await page.getByRole("application").press("+");
  await expect(zoom(page)).toHaveText("2.3×");
  await page.getByRole("application").press("0");
  await expect(zoom(page)).toHaveText("1×");

  const middle = at(0.5, 0.5);
  await page.mouse.move(middle.x, middle.y);
  await page.mouse.wheel(0, -600);
  await expect(zoom(page)).toHaveText("4×");
  await page.mouse.down({ button: "right" });
  await page.mouse.move(at(0.9, 0.5).x, middle.y, { steps: 3 });
  await page.mouse.up({ button: "right" });
  await page.getByRole("application").press("Control+ArrowDown");
  await expect(button(page, "Undo")).toBeDisabled();
  await page.mouse.click(middle.x, middle.y);
  await expectAccessible(page);
  await button(page, "Done").click();

  await generate(page, asked, "zoomed");
  const { levels, x, y } = await measure(page, asked.uploads[1]);
  expect(levels).toEqual([0, 255]);
  expect(Math.abs(x.middle - 192 * 0.4)).toBeLessThan(1.5);
  expect(Math.abs(y.middle - 128 * 0.525)).toBeLessThan(1.5);
  expect(x.length).toBeLessThan(7);
});

test("a mask is loaded with its greys, and feathered", async ({ page }) => {
  const asked = await follow(page);
  await open(page);
  await openPainter(page);
  const dialog = page.getByRole("dialog");
  await choose(page, "mask", Buffer.from("no image"), "notes.png");
  await expect(dialog.getByRole("alert")).toContainText("notes.png is not an image");
  await choose(page, "mask", png(64, 64, [255, 255, 255]), "square.png");
  await expect(dialog.getByRole("alert")).toContainText("square.png has another aspect ratio");
  await choose(page, "mask", await halves(page, 102));
  await expect(dialog.getByRole("status")).toContainText("20 % of the image");

  const stage = page.locator(".mask-stage");
  const sharp = await stage.screenshot();
  await dialog.getByLabel("Feather").fill("6");
  await expect.poll(async () => (await stage.screenshot()).equals(sharp)).toBe(false);
  await button(page, "Done").click();
  const row = await generate(page, asked, "feathered");
  await expect(state(row)).toHaveText(/^Done/);
  expect(asked.orders[0]).toMatchObject({ mask_blur: 6 });
  const sent = await measure(page, asked.uploads.at(-1));
  expect(sent).toMatchObject({ levels: [0, 102], x: { middle: 144, length: 96 } });
});

test("a mask with the size of the input keeps that size", async ({ page }) => {
  const asked = await follow(page);
  await open(page);
  const photo = png(2101, 75, [20, 90, 60]);
  const middle = (await openPainter(page, photo))(0.5, 0.5);
  await page.mouse.click(middle.x, middle.y);
  await button(page, "Done").click();
  await expect(page.getByText("The result is 2101 × 75.")).toBeVisible();

  const row = await generate(page, asked, "same as input");
  await expect(state(row)).toHaveText(/^Done/);
  expect(asked.orders[0]).not.toHaveProperty("width");
  expect(asked.uploads[0]?.equals(photo)).toBe(true);
  await reuse(page, row);
  await expect(page.getByText("The result is 2101 × 75.")).toBeVisible();
});

test("only masked keeps a large photograph's size, and reuse restores it", async ({ page }) => {
  const asked = await follow(page);
  await open(page);
  const photo = png(2400, 600, [20, 90, 60]);
  const middle = (await openPainter(page, photo))(0.5, 0.5);
  await page.mouse.click(middle.x, middle.y);
  await button(page, "Done").click();
  await section(page, "Inpainting").click();
  await field(page, "Inpaint area").selectOption("only masked");
  await field(page, "Padding").fill("48");
  await page.getByLabel("Run all steps").check();
  await page.getByRole("slider", { name: /^Denoise/ }).fill("0.12");
  await expect(page.getByText("The result is 2400 × 600.")).toBeVisible();
  await chooseSmallSize(page);
  await expectAccessible(page);

  const row = await generate(page, asked, "only masked");
  await expect(state(row)).toHaveText(/^Done/);
  const sent = { mask_area: "masked", mask_padding: 48, denoise: 0.12, width: 96, height: 64 };
  expect(asked.orders[0]).toMatchObject(sent);
  expect(asked.orders[0]).not.toHaveProperty("strength");
  expect(asked.uploads[0]?.equals(photo)).toBe(true);

  await field(page, "Inpaint area").selectOption("whole image");
  await page.getByLabel("Run all steps").uncheck();
  await button(page, "Remove the image").click();
  await reuse(page, row);
  await expect(page.getByText("The result is 2400 × 600.")).toBeVisible();
  await generate(page, asked, "reused");
  expect(asked.orders[1]).toMatchObject(sent);
  expect(sizeOf(asked.uploads[2] ?? SKY)).toEqual([2400, 600]);
});

test("the names of the language and zoom buttons contain their visible text", async ({ page }) => {
  await open(page);
  await expectAccessible(page, ["label-content-name-mismatch"]);
  await openPainter(page);
  await button(page, "Zoom in").click();
  await expectAccessible(page, ["label-content-name-mismatch"]);
});

test("outpainting is previewed, starts at strength 1, and is reused", async ({ page }) => {
  const asked = await follow(page);
  await open(page);
  await choose(page, "source", png(64, 64, [90, 140, 220]));
  await section(page, "Outpainting").click();
  await field(page, "Extend left").fill("64");
  await field(page, "Extend down").fill("16");
  const preview = page.getByRole("img", { name: "The input image with its margins, 128 × 80" });
  const width = async (of: Locator) => (await of.boundingBox())?.width ?? 0;
  expect((await width(preview.locator("img"))) / (await width(preview))).toBeCloseTo(0.5, 1);
  await expectAccessible(page);

  const row = await generate(page, asked, "outpainted");
  await expect(state(row)).toHaveText(/^Done/);
  const sent = { outpaint_left: 64, outpaint_bottom: 16, strength: 1 };
  expect(asked.orders[0]).toMatchObject(sent);
  await field(page, "Extend left").fill("");
  await reuse(page, row);
  await expect(preview).toBeVisible();
  await generate(page, asked, "reused");
  expect(asked.orders[1]).toMatchObject(sent);

  await row.getByRole("button", { name: /^Enlarge/ }).click();
  const viewer = page.getByRole("dialog");
  await expect(viewer.locator(".parameters").first()).toContainText("Extend left64");
  await button(viewer, "Send to img2img").click();
  await expect(page.locator(".chosen-text")).toContainText("128 × 80");
  await generate(page, asked, "repaired");
  expect(asked.orders[2]).toMatchObject({ strength: 0.6 });
  expect(asked.orders[2]).not.toHaveProperty("outpaint_left");
});

test("ControlNet inpainting starts at strength 1", async ({ page }) => {
  await chooseControlNet(page);
  await openPainter(page);
  await page.getByRole("application").press("Space");
  await button(page, "Done").click();
  const strength = page.getByRole("slider", { name: /^Strength/ });
  await expect(strength).toHaveValue("1");
  await field(page, "ControlNet model").selectOption("none");
  await expect(strength).toHaveValue("0.6");
});

test("the Canny preview follows the thresholds and the size", async ({ page, tolerate }) => {
  tolerate(/status of 400.*\/edges/);
  await chooseControlNet(page);
  await choose(page, "control", await halves(page, 40));
  const preview = page.locator("figure.canny");
  const shown = async () => {
    const url = await preview.getByRole("img").evaluate(async (image: HTMLImageElement) => {
      await image.decode();
      const canvas = document.createElement("canvas");
      [canvas.width, canvas.height] = [image.naturalWidth, image.naturalHeight];
      canvas.getContext("2d")?.drawImage(image, 0, 0);
      return canvas.toDataURL();
    });
    return measure(page, Buffer.from(url.split(",")[1] ?? "", "base64"));
  };
  await field(page, "Preprocessor").selectOption("Canny edges");
  await expect(preview).toHaveText("Edges at 192 × 128.");
  expect((await shown()).levels).toEqual([0]);
  await field(page, "High threshold").fill("110");
  await expect(async () =>
    expect(Math.abs((await shown()).x.middle - 96)).toBeLessThan(2),
  ).toPass();
  await expectAccessible(page);

  await choose(page, "source", png(80, 64, [0, 0, 0]));
  await expect(preview).toHaveText("Edges at 80 × 64.");
  await chooseSmallSize(page);
  await expect(preview).toHaveText("Edges at 96 × 64.");
  await field(page, "Low threshold").fill("111");
  await expect(preview).toContainText(/^No preview: .*at most canny_high/);
});

test.describe("on a phone", () => {
  test.use({ viewport: { width: 390, height: 780 }, hasTouch: true });

  test("two fingers zoom without painting", async ({ page }) => {
    await open(page);
    const at = await openPainter(page);
    const session = await page.context().newCDPSession(page);
    const touch = (type: "touchStart" | "touchMove" | "touchEnd", ...xs: number[]) =>
      session.send("Input.dispatchTouchEvent", {
        type,
        touchPoints: xs.map((x, id) => ({ ...at(x, 0.5), id })),
      });
    await touch("touchStart", 0.4);
    await touch("touchStart", 0.4, 0.6);
    await touch("touchMove", 0.2, 0.8);
    await touch("touchEnd");
    await expect(zoom(page)).toHaveText("3×");
    await expect(button(page, "Undo")).toBeDisabled();
    await expectNoSidewaysScroll(page);
  });
});
