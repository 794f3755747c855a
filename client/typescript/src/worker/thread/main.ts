// The entry point of the lease thread.

import { workerData } from "node:worker_threads";
import { Driver } from "./driver.js";

await new Driver(workerData).start();
