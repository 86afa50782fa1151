// Starts the scripts of a page. They never parse markup from strings: new content comes from pages that the broker rendered.

import { startForms } from "./forms.js";
import { startLiveUpdates } from "./live.js";
import { startRecords } from "./records.js";

startForms();
startLiveUpdates();
startRecords();

// The last step of single sign-on. Replacing the page keeps the Back button from repeating it.
const link = document.querySelector("[data-follow]");
if (link instanceof HTMLAnchorElement) location.replace(link.href);
