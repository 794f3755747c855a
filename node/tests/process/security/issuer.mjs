// A real OIDC server for the tests of logins: `oidc-provider`, a certified implementation. People log in with any name and
// password.
//
//   node issuer.mjs FOLDER PORT KEYS SECONDS
//
// FOLDER has the package in `node_modules`; scripts/oidc.sh installs it. KEYS is the file with the signing keys,
// which is created if it does not exist. The server's clock is SECONDS behind. With a large value, its tokens have
// already expired when they are issued.
import { createHash, generateKeyPairSync } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { pathToFileURL } from 'node:url';

const [folder, port, keys, behind] = process.argv.slice(2);

const clock = Date.now;
Date.now = () => clock() - Number(behind) * 1000;

if (!existsSync(keys)) {
  // The ids of the keys are the same in each file. Tokens are signed with the first one.
  const key = (kid, type, options) => ({ ...generateKeyPairSync(type, options).privateKey.export({ format: 'jwk' }), kid, use: 'sig' });
  writeFileSync(keys, JSON.stringify({ keys: [key('first', 'rsa', { modulusLength: 2048 }), key('second', 'ec', { namedCurve: 'P-256' })] }));
}

const { Provider } = await import(pathToFileURL(`${folder}/node_modules/oidc-provider/lib/index.js`).href);

// People log in with `quorus login` (device flow), and in the web console (authorization code).
const client = (client_id) => ({
  client_id,
  token_endpoint_auth_method: 'none',
  grant_types: ['urn:ietf:params:oauth:grant-type:device_code', 'authorization_code', 'refresh_token'],
  redirect_uris: ['https://127.0.0.1/ui/login'],
  response_types: ['code'],
});

const isRenewed = (context) => context.oidc.params?.grant_type === 'refresh_token';

const provider = new Provider(`http://127.0.0.1:${port}`, {
  jwks: JSON.parse(readFileSync(keys, 'utf8')),
  clients: [client('quorus-cli'), client('other-program')],
  claims: { openid: ['sub'], email: ['email', 'email_verified'], groups: ['groups'] },
  // Puts the groups and the email address into the ID token. By default, they are only available from another
  // endpoint.
  conformIdTokenClaims: false,
  features: { deviceFlow: { enabled: true }, revocation: { enabled: true } },
  // Issues a refresh token without asking for consent each time, as most issuers do.
  issueRefreshToken: (context, client) => client.grantTypeAllowed('refresh_token'),
  // The first token is about to expire, so that the next command renews it.
  ttl: { IdToken: (context) => (isRenewed(context) ? 3600 : 30) },
  // Each user gets the group `release` when the token is renewed for the first time.
  findAccount: (context, name) => ({
    accountId: name,
    claims: () => ({
      sub: name,
      email: `${name}@example.org`,
      email_verified: true,
      groups: isRenewed(context) ? ['staff', 'release'] : ['staff'],
    }),
  }),
});

// The pause between two requests of a client that waits for a login, in seconds.
provider.use(async (context, next) => {
  await next();
  if (context.oidc?.route === 'device_authorization' && context.status === 200) context.body.interval = 1;
});

// The device flow needs PKCE, as at a Keycloak that enforces it. This server would ignore the fields.
const challenges = new Map();
provider.use(async (context, next) => {
  await next();
  if (context.status !== 200) return;
  const form = context.oidc?.body ?? {};
  if (context.oidc?.route === 'device_authorization' && form.code_challenge_method === 'S256') {
    challenges.set(context.body.device_code, form.code_challenge);
  }
  const proof = createHash('sha256').update(form.code_verifier ?? '').digest('base64url');
  if (context.oidc?.route === 'token' && form.device_code && challenges.get(form.device_code) !== proof) {
    context.status = 400;
    context.body = { error: 'invalid_grant', error_description: 'PKCE verification failed' };
  }
});

// The nodes of tests have random ports, so every port is accepted.
provider.Client.prototype.redirectUriAllowed = (address) => /^https:\/\/127\.0\.0\.1(:\d+)?\/ui\/login$/.test(address);

provider.listen(Number(port), '127.0.0.1');
