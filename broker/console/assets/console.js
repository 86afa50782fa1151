// Starts the scripts of a page. They never parse markup from strings: new content comes from pages that the broker rendered.

import { startForms } from "./forms.js";
import { startLiveUpdates } from "./live.js";
import { startRecords } from "./records.js";

startForms();
startLiveUpdates();
startRecords();

// The login page explains why this tab has lost its login.
if (sessionStorage.getItem("login")) document.getElementById("ended")?.removeAttribute("hidden");
sessionStorage.setItem("login", document.querySelector(".account form") ? "true" : "");

// The last step of single sign-on. Replacing the page keeps the Back button from repeating it.
const link = document.querySelector("[data-follow]");
if (link instanceof HTMLAnchorElement) location.replace(link.href);
