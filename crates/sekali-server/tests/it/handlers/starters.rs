//! What `sekali init --app` writes and prints works in the real framework.

use std::fs::File;
use std::process::Command;

use sekali_testkit::{free_port, require, run};

use crate::support::{
    Connection, Group, Kind, Language, PATIENCE, Start, TestStore, assert_has, within,
};

struct Starter {
    framework: &'static str,
    language: Language,
    /// Where the steps say to save the handlers.
    file: &'static str,
    /// The rest of a minimal application.
    others: &'static [(&'static str, &'static str)],
    /// The interpreter's arguments for each command that comes before the start.
    setup: &'static [&'static str],
    /// The interpreter's arguments that start the application at `PORT`.
    serve: &'static str,
}

impl Starter {
    fn works(&self, database_url: &str) {
        let start = Start::new("");
        let mut init = start.command(&[
            "init",
            "new.toml",
            "--preset",
            "stripe",
            "--app",
            self.framework,
        ]);
        let folder = init.get_current_dir().unwrap().to_owned();
        let printed = init.output().unwrap();
        let steps = String::from_utf8(printed.stderr).unwrap();
        assert_has(&steps, &format!("save the handlers as {}", self.file));
        let (_, secret) = steps.split_once("export SEKALI_APP_SECRET=").unwrap();
        let secret = secret.split(' ').next().unwrap();
        let handlers = String::from_utf8(printed.stdout).unwrap();
        for (name, text) in self.others.iter().chain([&(self.file, &*handlers)]) {
            let path = folder.join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }

        let port = free_port().to_string();
        let command = |arguments: &str| -> Command {
            let mut command = self.language.interpreter(&folder, database_url);
            command.args(arguments.replace("PORT", &port).split(' '));
            command
                .env("SEKALI_APP_SECRET", secret)
                .env("PORT", &port)
                .envs(OFFLINE);
            command
        };
        for arguments in self.setup {
            run(&mut command(arguments));
        }
        let log = File::create(folder.join("log")).unwrap();
        let mut app = Group::start(
            command(self.serve)
                .stdout(log.try_clone().unwrap())
                .stderr(log),
        );
        let address = format!("127.0.0.1:{port}");
        within(PATIENCE * 3, "the application listens", || {
            assert!(
                app.process().try_wait().unwrap().is_none(),
                "{}",
                start.read("log")
            );
            Connection::try_open(&address).is_ok()
        });

        // The leading space keeps `Start` from taking the line for the store's URL.
        let moved = |config: String, usual| {
            config.replace(
                &format!("url = \"http://127.0.0.1:{usual}"),
                &format!(" url = \"http://{address}"),
            )
        };
        let config = [3000, 8000].into_iter().fold(start.read("new.toml"), moved);
        let sekali = Start::new(&config)
            .env("SEKALI_APP_SECRET", secret)
            .env("STRIPE_WEBHOOK_SECRET", "whsec_fake_for_tests")
            .serve();
        sekali.start.succeeds(&["check", "--strict"]);
        Start::new(&config)
            .env("SEKALI_APP_SECRET", secret)
            .succeeds(&["destinations", "test", "app"]);
        for scenario in ["checkout", "subscription"] {
            sekali.start.succeeds(&[
                "send",
                "--preset",
                "stripe",
                "--secret",
                "env:STRIPE_WEBHOOK_SECRET",
                "--scenario",
                scenario,
                "--url",
                &sekali.url("/hooks/stripe"),
            ]);
        }
        let said = || {
            sekali.column("select error_message from webhook_outbox where error_message is not null order by inbox_seq", &[])
        };
        within(PATIENCE, "each message has an answer", || said().len() == 9);
        let said = said();
        let count = |text: &str| said.iter().filter(|said| said.starts_with(text)).count();
        assert_eq!(
            (
                count("no handler matched"),
                count("ran ") + count("skipped as late")
            ),
            (4, 5),
            "{said:#?}"
        );
        assert_eq!(
            said[2].split(", ").count(),
            2,
            "`each` and `after` ran: {said:#?}"
        );
    }
}

/// Keeps Next.js and Prisma from downloading or reporting anything. Generating a client needs no engine.
const OFFLINE: [(&str, &str); 3] = [
    ("NEXT_TELEMETRY_DISABLED", "1"),
    ("CHECKPOINT_DISABLE", "1"),
    ("PRISMA_SCHEMA_ENGINE_BINARY", "/bin/true"),
];

#[test]
fn django() {
    const SETTINGS: &str = "SECRET_KEY = 'fake'\nALLOWED_HOSTS = ['*']\nROOT_URLCONF = 'urls'\nINSTALLED_APPS = ['sekali_app.django']\n\
        DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': 'app.db'}}";
    const URLS: &str = "from django.urls import path\nfrom webhooks import webhooks\nurlpatterns = [path('sekali', webhooks.view)]";
    Starter {
        framework: "django",
        language: Language::Python,
        file: "webhooks.py",
        others: &[("settings.py", SETTINGS), ("urls.py", URLS)],
        setup: &["-m django migrate --settings settings"],
        serve: "-m django runserver --settings settings --noreload PORT",
    }
    .works("");
}

#[test]
fn fastapi() {
    const MAIN: &str = "from fastapi import FastAPI\nfrom webhooks import webhooks\napp = FastAPI()\n\
        app.add_route('/sekali', webhooks.asgi, methods=['POST'])";
    Starter {
        framework: "fastapi",
        language: Language::Python,
        file: "webhooks.py",
        others: &[("main.py", MAIN)],
        setup: &["-m sekali_app migrate webhooks:webhooks"],
        serve: "-m uvicorn main:app --port PORT",
    }
    .works("sqlite:///app.db");
}

#[test]
fn express() {
    const SERVER: &str = "import express from 'express'; import { webhooks } from './webhooks.mjs';\
        express().use(express.json()).post('/sekali', webhooks.express).listen(process.env.PORT, '127.0.0.1');";
    Starter {
        framework: "express",
        language: Language::Node,
        file: "webhooks.mjs",
        others: &[("server.mjs", SERVER)],
        setup: &["node_modules/.bin/sekali-app migrate webhooks.mjs"],
        serve: "server.mjs",
    }
    .works(&TestStore::on(Kind::Postgres).url);
}

#[test]
fn nextjs() {
    const SCHEMA: &str = "generator client {\n  provider = \"prisma-client\"\n  output = \"../generated\"\n}\n\
        datasource db {\n  provider = \"postgresql\"\n}\n";
    const CLIENT: &str = "import { PrismaPg } from '@prisma/adapter-pg'; import { PrismaClient } from '../generated/client';\
        export const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }) });";
    const TYPESCRIPT: &str = r#"{ "compilerOptions": { "strict": true, "target": "es2022", "moduleResolution": "bundler", "paths": { "@/*": ["./*"] } } }"#;
    const MODELS: &str = "const models = require('child_process').execSync('node_modules/.bin/sekali-app schema postgresql --prisma');\
        require('fs').appendFileSync('prisma/schema.prisma', models);";
    let database = TestStore::on(Kind::Postgres);
    // Prisma's own migrations download an engine.
    database.run(&run(Command::new(crate::support::installed(
        "node_modules/.bin/sekali-app",
    ))
    .args(["schema", "postgresql"])));
    Starter {
        framework: "nextjs",
        language: Language::Node,
        file: "app/api/sekali/route.ts",
        others: &[
            ("prisma/schema.prisma", SCHEMA),
            ("lib/prisma.ts", CLIENT),
            ("tsconfig.json", TYPESCRIPT),
            ("models.cjs", MODELS),
            ("package.json", "{}"),
            // `node_modules` is a link that leaves the folder.
            (
                "next.config.mjs",
                "export default { turbopack: { root: '/' } };",
            ),
        ],
        setup: &[
            "models.cjs",
            "node_modules/.bin/prisma generate",
            "node_modules/.bin/next build",
        ],
        serve: "node_modules/.bin/next start --hostname 127.0.0.1 --port PORT",
    }
    .works(&database.url);
}

#[test]
fn laravel() {
    require("php-laravel-framework");
    Starter {
        framework: "laravel",
        language: Language::Php,
        file: "routes/sekali.php",
        others: &[(
            "artisan",
            include_str!("../../../../../libraries/conformance/laravel.php"),
        )],
        setup: &["artisan migrate", "artisan sekali:prune"],
        serve: "-S 127.0.0.1:PORT artisan",
    }
    .works(&TestStore::on(Kind::Postgres).url);
}

#[test]
fn php() {
    Starter {
        framework: "php",
        language: Language::Php,
        file: "sekali.php",
        others: &[],
        setup: &["vendor/bin/sekali-app migrate sekali.php"],
        serve: "-S 127.0.0.1:PORT",
    }
    .works("sqlite:app.db");
}
