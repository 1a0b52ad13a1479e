//! Runs one command and turns its result into output and an exit code.

mod address;
mod args;
mod auth;
mod backup;
mod bench;
mod cluster;
mod config;
mod connection;
mod contexts;
mod controlnet;
mod crypto;
mod daemon;
mod demo;
mod deploy;
#[cfg(test)]
mod docs;
mod doctor;
mod drill;
mod engine_warnings;
mod erase;
mod failure;
#[cfg(test)]
mod fixtures;
mod guesses;
mod help;
mod holders;
mod job;
mod lora;
mod manual;
mod member;
mod model;
mod operator;
mod output;
mod parse;
mod pool;
mod queue;
mod quorum;
mod region;
mod top;
mod usage;
mod webhook;
mod worker;
mod workflow;

use std::process::ExitCode;
use std::time::Duration;

use clap::CommandFactory;
use tokio::signal::unix::{SignalKind, signal};

use args::{Args, Command};
use cluster::status;
use connection::context::Context;
use connection::{explain, mistake};
use failure::{Exit, Failure};
use job::generate;
use output::printer::Output;

/// Between two answers of a command that is watched.
const WATCH_PAUSE: Duration = Duration::from_secs(2);

/// Runs the command of this process's arguments.
pub(crate) fn run() -> ExitCode {
    let args = Args::read();
    let (format, no_color) = (args.format(), args.connection.no_color);
    let mut connection = args.connection;
    // What only names contexts or prints completions needs no cluster.
    if args.command.asks_a_cluster()
        && let Err(failure) = contexts::resolve(&mut connection)
    {
        return failure.report(format, no_color);
    }
    let context = Context::new(connection, Output::new(format));
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            return Failure::new(Exit::Failed, format!("no async runtime: {error}"))
                .report(format, no_color);
        }
    };
    let result = runtime.block_on(async {
        match dispatch(&context, args.command).await {
            Ok(exit) => Ok(exit),
            Err(failure) => Err(explain::explain(&context, context.paused(failure)).await),
        }
    });
    // A reader of standard input may hang in a thread that cannot be stopped.
    runtime.shutdown_background();
    match result {
        Ok(exit) => exit.into(),
        Err(failure) => failure.report(format, no_color),
    }
}

async fn dispatch(context: &Context, command: Command) -> Result<Exit, Failure> {
    // The demo stops its children first, so it waits for signals itself.
    if let Command::Demo(args) = command {
        return demo::run(context, *args).await;
    }
    // The live view gives the terminal back first, so it waits for them as well.
    if let Command::Top(args) = command {
        return top::run(context, args).await;
    }
    // A drill unmutes its targets first.
    if let Command::Drill(args) = command {
        return drill::run(context, *args).await;
    }
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // `deploy` must finish its changes to this machine, and `doctor` has exit codes of its own.
    let ends_early =
        !context.connection.watch && !matches!(command, Command::Deploy(_) | Command::Doctor(_));
    let work = async {
        if context.connection.watch { watch(context).await } else { once(context, command).await }
    };
    tokio::select! {
        result = work => result,
        mistake = mistake::everywhere(context), if ends_early => Err(mistake),
        _ = interrupt.recv() => Err(context.interrupted()),
        _ = terminate.recv() => Err(context.interrupted()),
    }
}

/// Asks again and again, also while nobody answers: that is when people watch.
async fn watch(context: &Context) -> Result<Exit, Failure> {
    loop {
        // A command is used up by running it.
        match once(context, Args::read().command).await {
            Err(failure) if matches!(failure.exit, Exit::Unavailable | Exit::Timeout) => {
                let _ = failure.report(context.output.format, context.connection.no_color);
            }
            Ok(_) if context.output.is_read() => {}
            last => return last,
        }
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}

async fn once(context: &Context, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::Generate(args) => generate::run(context, *args).await,
        Command::Job(args) => job::run(context, args.command).await,
        Command::Workflow(args) => workflow::run(context, args.command).await,
        Command::Webhook(args) => webhook::run(context, args.command).await,
        Command::Pool(args) => pool::run(context, args.command).await,
        Command::Queue(args) => queue::run(context, args.command).await,
        Command::Usage(args) => usage::run(context, args).await,
        Command::Erase(args) => erase::run(context, args).await,
        Command::Config(args) => config::run(context, args.command).await,
        Command::Status(args) if args.events => cluster::events::run(context).await,
        Command::Status(_) => status::run(context, false).await,
        Command::Cluster(args) => cluster::run(context, args.command).await,
        Command::Backup(args) => backup::run(context, args.command).await,
        Command::Doctor(args) => doctor::run(context, args).await,
        Command::Context(args) => contexts::run(context, args.command),
        Command::Completions(args) => manual::completions(context, args, Args::command()),
        Command::Man(args) => manual::manual(context, &args, Args::command()),
        Command::Member(args) => member::run(context, args.command).await,
        Command::Worker(args) => worker::run(context, args.command).await,
        Command::Model(args) => model::run(context, args.command).await,
        Command::Region(args) => region::run(context, args.command).await,
        Command::Controlnet(args) => controlnet::run(context, args.command).await,
        Command::Lora(args) => lora::run(context, args.command).await,
        Command::Key(args) => auth::keys::run(context, args.command).await,
        Command::Auth(args) => auth::run(context, args.command).await,
        Command::Deploy(args) => deploy::run(context, args.command).await,
        Command::Bench(args) => bench::run(context, args).await,
        Command::Demo(_) | Command::Top(_) | Command::Drill(_) => Ok(Exit::Ok),
    }
}
