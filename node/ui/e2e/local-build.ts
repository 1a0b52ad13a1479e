/** With `UI_DIR`, tests use that build of the UI, so that a change needs no new build of the node. */

import { basename, join } from "node:path";
import type { BrowserContext } from "@playwright/test";

export async function serveLocalBuild(context: BrowserContext): Promise<void> {
  const { UI_DIR } = process.env;
  if (!UI_DIR) return;
  await context.route(/\/assets\/[^/]+$/, (route) =>
    route.fulfill({ path: join(UI_DIR, "assets", basename(route.request().url())) }),
  );
  // The node's response supplies the headers, with the content security policy.
  await context.route(/^[^?#]*\/(#.*)?$/, async (route) =>
    route.fulfill({ response: await route.fetch(), path: join(UI_DIR, "index.html") }),
  );
}
