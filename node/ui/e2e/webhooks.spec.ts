/** Allows a receiver on the Settings page, and follows and repeats a delivery on the job page. */

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, test } from "./production";
import { expectAccessible } from "./test";

test("a failed delivery is explained and repeated", async ({ page, signIn, api, cluster }) => {
  let status = 410;
  const receiver = createServer((_, response) => response.writeHead(status).end()).unref();
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  const webhook = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/a,b`;
  const click = (name: string) => page.getByRole("button", { name, exact: true }).click();

  await signIn(page, "admin", "#/settings");
  await click("Change: webhooks.allow");
  await page.getByRole("textbox", { name: "webhooks.allow" }).fill(`${webhook}\n\n ${webhook}2`);
  await click("Confirm");
  const items = page.locator("#config tr", { hasText: "webhooks.allow" }).locator("td p");
  await expect(items).toHaveText([webhook, `${webhook}2`]);

  const request = { prompt: "a cat", width: 64, height: 64, steps: 1, webhook };
  const { id } = await (await api("generate", "/api/v1/jobs", request)).json();
  await page.goto(`${cluster.proxy}/#/jobs/${id}`);
  const section = page.locator("#job-webhook");
  await expect(section.getByRole("status")).toHaveText(/^Not delivered.*HTTP 410/);
  await expect(section).toContainText(webhook);
  await expect(section.getByRole("link")).toHaveCount(0);
  await expectAccessible(page);

  status = 204;
  await click("Deliver again");
  await click("Confirm");
  await expect(section.getByRole("status")).toHaveText("Delivered");

  await page.goto(`${cluster.proxy}/#/settings`);
  await click("Revert");
  await click("Confirm");
  await expect(page.getByRole("dialog")).toBeHidden();
  await expect(items).toHaveCount(0);
  receiver.close();
});
