/** Pictures to begin from: made here, handed to the page, and seen on their way to the peer. */

import { deflateSync } from "node:zlib";
import { expect, type Locator, type Page, type Route } from "@playwright/test";
import { peers } from "./peers";
import type { Takes } from "../src/wire";

/** What the page sent. The peer had it, too, and answered. */
export interface Asked {
  uploads: Buffer[];
  orders: Record<string, unknown>[];
  /** Answers the next upload instead of the peer. */
  refuse: ((route: Route) => Promise<void>) | null;
  /** Says instead of the peer what orders may have: it cannot be made to be of an earlier version, nor another model. */
  takes: { image: boolean; guidance: boolean } | null;
}

/** For the feature level of a new cluster to rise. */
const LEVEL_MS = 30_000;

/** A PNG of one colour, by red, green and blue. */
export function png(width: number, height: number, colour: [number, number, number], text = ""): Buffer {
  const head = Buffer.alloc(13);
  head.writeUInt32BE(width, 0);
  head.writeUInt32BE(height, 4);
  head.set([8, 2], 8);
  const row = Buffer.concat([Buffer.from([0]), Buffer.concat(Array.from({ length: width }, () => Buffer.from(colour)))]);
  const pixels = deflateSync(Buffer.concat(Array.from({ length: height }, () => row)));
  const says = text === "" ? [] : [chunk("tEXt", Buffer.from(`parameters\0${text}`, "latin1"))];
  const chunks = [chunk("IHDR", head), ...says, chunk("IDAT", pixels), chunk("IEND", Buffer.alloc(0))];
  return Buffer.concat([Buffer.from("\x89PNG\r\n\x1a\n", "latin1"), ...chunks]);
}

function chunk(name: string, data: Buffer): Buffer {
  const body = Buffer.concat([Buffer.from(name, "latin1"), data]);
  const [length, sum] = [Buffer.alloc(4), Buffer.alloc(4)];
  length.writeUInt32BE(data.length);
  sum.writeUInt32BE(crc(body));
  return Buffer.concat([length, body, sum]);
}

function crc(bytes: Buffer): number {
  let rest = 0xffffffff;
  for (const byte of bytes) {
    rest ^= byte;
    for (let bit = 0; bit < 8; bit += 1) rest = rest & 1 ? (rest >>> 1) ^ 0xedb88320 : rest >>> 1;
  }
  return ~rest >>> 0;
}

export function sizeOf(bytes: Buffer): [number, number] {
  return [bytes.readUInt32BE(16), bytes.readUInt32BE(20)];
}

/** Follows what the page sends; peers that have just started are waited for until they take pictures. */
export async function follow(page: Page, takes: Asked["takes"] = null): Promise<Asked> {
  for (const peer of peers) {
    const taken = async () => ((await (await page.request.get(`${peer}/api/v1/capabilities`)).json()) as Takes).image;
    await expect.poll(taken, { timeout: LEVEL_MS }).toBe(true);
  }
  const asked: Asked = { uploads: [], orders: [], refuse: null, takes };
  await page.route((url) => url.pathname === "/api/v1/capabilities", async (route) => {
    if (!asked.takes) return route.fallback();
    const response = await route.fetch();
    const actual = (await response.json()) as Takes;
    await route.fulfill({ response, json: { ...actual, ...asked.takes } });
  });
  await page.route((url) => url.pathname === "/api/v1/artifacts", async (route) => {
    asked.uploads.push(route.request().postDataBuffer() ?? Buffer.alloc(0));
    const refuse = asked.refuse;
    asked.refuse = null;
    await (refuse ? refuse(route) : route.fallback());
  });
  await page.route((url) => url.pathname === "/api/v1/jobs", async (route) => {
    if (route.request().method() === "POST") asked.orders.push(route.request().postDataJSON() as Record<string, unknown>);
    await route.fallback();
  });
  return asked;
}

/** Drags a file onto what is named, as from the desktop. */
export async function drop(onto: Locator, name: string, bytes: Buffer): Promise<void> {
  const transfer = await onto.page().evaluateHandle(([file, base64]) => {
    const data = new DataTransfer();
    const content = Uint8Array.from(atob(base64 ?? ""), (sign) => sign.charCodeAt(0));
    data.items.add(new File([content], file ?? "", { type: "image/png" }));
    return data;
  }, [name, bytes.toString("base64")]);
  for (const type of ["dragenter", "dragover", "drop"]) await onto.dispatchEvent(type, { dataTransfer: transfer });
}
