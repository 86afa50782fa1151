// Checks the look of a page. SCREENSHOTS names the directory for its pictures.

import assert from "node:assert/strict";
import { join } from "node:path";
import axe from "axe-core";

export const WIDE = { width: 1280, height: 800 };
const screenshots = process.env.SCREENSHOTS ?? "target/console";

/** Checks a page with axe in both colour schemes and in a narrow window, and saves pictures of it. */
export async function inspectPage(page, name) {
  const variants = [
    ["narrow", "light", { width: 390, height: 800 }],
    ["dark", "dark", WIDE],
    ["light", "light", WIDE],
  ];
  await page.evaluate(axe.source);
  for (const [variant, colorScheme, viewport] of variants) {
    await page.setViewportSize(viewport);
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: join(screenshots, `${name}-${variant}.png`), caret: "initial" });
    const { violations } = await page.evaluate(() => window.axe.run({ preload: false, resultTypes: ["violations"] }));
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    assert.deepEqual(
      serious.map(({ id, nodes }) => `${id}: ${nodes[0].html}`),
      [],
      `${name}, ${variant}`,
    );
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} scrolls sideways, ${variant}`);
  }
}
