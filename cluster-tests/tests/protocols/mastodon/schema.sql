-- What a streaming server reads of Mastodon's database.
CREATE TABLE accounts (id bigint PRIMARY KEY, suspended_at timestamp);
CREATE TABLE user_roles (id bigint PRIMARY KEY, permissions bigint);
CREATE TABLE users (id bigint PRIMARY KEY, account_id bigint, role_id bigint, chosen_languages varchar[], disabled boolean DEFAULT false);
CREATE TABLE oauth_access_tokens (id bigint PRIMARY KEY, token varchar UNIQUE, resource_owner_id bigint, scopes varchar, revoked_at timestamp);
CREATE TABLE lists (id bigint PRIMARY KEY, account_id bigint);
CREATE TABLE settings (var varchar UNIQUE, value text);
CREATE TABLE blocks (account_id bigint, target_account_id bigint, UNIQUE (account_id, target_account_id));
CREATE INDEX ON blocks (target_account_id);
CREATE TABLE mutes (LIKE blocks INCLUDING INDEXES);
CREATE TABLE account_domain_blocks (account_id bigint, domain varchar, UNIQUE (account_id, domain));
CREATE TABLE custom_filters (id bigint PRIMARY KEY, account_id bigint, phrase text, context varchar[], expires_at timestamp, action integer);
CREATE TABLE custom_filter_keywords (id bigserial PRIMARY KEY, custom_filter_id bigint, keyword text, whole_word boolean);

-- Account N has the token bench-N. Accounts, users and tokens have different ids.
INSERT INTO accounts SELECT generate_series(0, 10999);
INSERT INTO users SELECT id + 100000, id FROM accounts;
INSERT INTO oauth_access_tokens SELECT id + 200000, 'bench-' || id, id + 100000, 'read write' FROM accounts;
INSERT INTO user_roles VALUES (1, 1), (2, 1 << 20);
ANALYZE;
