// Loads the scripts of all pages. Each does nothing on a page that lacks its elements.
// live.js comes first: it notes the page before others change it.
import { keepCurrent } from "./live.js";
import "./times.js";
import "./namespaces.js";
import "./keys.js";
import "./run.js";
import "./graph.js";
import "./charts.js";
import "./lists.js";
import "./picks.js";
import "./views.js";
import "./forms.js";
import "./editor.js";
import "./cluster.js";
import { keepLogin } from "./login.js";

keepCurrent();
keepLogin();

// On a narrow screen, the menu is a row that is scrolled.
const current = document.querySelector(".top nav [aria-current]");
if (current instanceof HTMLElement) current.parentElement?.scrollTo(current.offsetLeft - innerWidth / 3, 0);
