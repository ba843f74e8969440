// An application without SDK setup. It makes one HTTP request and logs one line. See test_guide.py.

const http = require("node:http");
const logger = require("pino")();

http.get(process.env.STOCK_URL, (response) => {
  response.resume().on("end", () => logger.warn("order paid"));
});
